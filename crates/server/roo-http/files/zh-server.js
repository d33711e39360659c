// Chinese for sentences that the server writes in English, without their final period. The first match counts.
//
// A placeholder matches one word, except `{text}` and `{path}`, which match anything, and `{servers}`, which matches
// `server 1` or `servers 1, 2 and 3`. `{text}`, `{state}` and `{kind}` are translated in turn, and so is each part of
// `{texts}` between semicolons. A second `{text}` is `{text2}`. `{_}` is a word that Chinese leaves out.

export default {
  // The health summary
  Healthy: '健康',
  Degraded: '降级',
  'Unknown: {text}': '状态未知：{text}',
  'Not serving: {text}': '无法提供服务：{text}',
  '{state}: standalone server, no fault tolerance': '{state}：单机模式，没有容错能力',
  "{state}: can't tolerate any failure": '{state}：无法容忍任何服务器故障',
  "{state}: can't tolerate another failure": '{state}：无法再容忍服务器故障',
  "{state}: {text}; can't tolerate another failure": '{state}：{text}；无法再容忍服务器故障',
  '{state}: {text}; can tolerate {count} {_}': '{state}：{text}；可容忍 {count} 台服务器故障',
  'no response from {servers}': '{servers} 无响应',
  'no leader for {servers}': '{servers} 没有 Leader',
  'slow disk on {servers}': '{servers} 的磁盘缓慢',
  'stalled disk on {servers}': '{servers} 的磁盘无响应',
  'full disk on {servers}': '{servers} 的磁盘已满',
  "server {id} isn't in sync": '服务器 {id} 未同步',
  '{state}: can tolerate {count} {_}': '{state}：可容忍 {count} 台服务器故障',
  '{state}: fault tolerance is unknown': '{state}：容错能力未知',
  'Server {leader} is the leader; {count} of {voters} {_} {_} in sync':
    '服务器 {leader} 是 Leader；{voters} 个投票成员中有 {count} 个已同步',
  "Server {leader} is the leader, but isn't reachable from here": '服务器 {leader} 是 Leader，但从这里无法连接',
  "The leader isn't reachable from here": '从这里无法连接 Leader',
  'no server is reachable': '无法连接任何服务器',
  'this server has no leader': '此服务器没有 Leader',
  'no reachable server has a leader': '可连接的服务器都没有 Leader',
  'There may still be a quorum on {servers}': '{servers} 仍可能构成多数派',
  "can't accept writes": '无法接受写入',
  'This server is standalone, and its disk is {state}': '此服务器为单机模式，其磁盘{state}',
  stalled: '无响应',
  full: '已满',
  'no server is running': '没有正在运行的服务器',
  'no quorum': '没有多数派',
  'no leader': '没有 Leader',
  'Server {leader} is the leader, but only {count} of {voters} {_} {_} in sync':
    '服务器 {leader} 是 Leader，但 {voters} 个投票成员中只有 {count} 个已同步',
  '{text}; a quorum needs {needed}': '{text}；多数派需要 {needed} 个',
  '{text}; the first start needs all of them': '{text}；首次启动需要全部成员',
  '{text}, but changes are missing': '{text}，但缺少部分变更',
  '{count} of {voters} {_} {_} able to vote': '{voters} 个投票成员中有 {count} 个可以投票',
  '{count} of {voters} {_} {_} reachable': '{voters} 个投票成员中有 {count} 个可以连接',
  '{text}, and {count} of them {_} no data': '{text}，其中 {count} 个没有数据',
  '{text}, and {count} of them {_} recovering': '{text}，其中 {count} 个正在恢复',
  'An election needs {needed} voters with {text}, or all {voters}':
    '选举需要 {needed} 个拥有{text}的投票成员，或全部 {voters} 个成员',
  'intact data': '完好数据',
  data: '数据',
  'The disk is full on {servers}': '{servers} 的磁盘已满',
  'Clients that accept read-only servers can still read': '允许只读模式的客户端仍然可以读取',

  // Findings: availability
  'the ensemble tolerates fewer failures': '集群的容错能力下降',
  'the ensemble needs a majority of its voters to accept writes': '集群需要多数投票成员才能接受写入',
  "without this connection, they can't elect each other or exchange data": '没有这条连接，它们无法相互选举或交换数据',
  'until then, it elects no leader and accepts no writes': '在此之前，集群不会选出 Leader，也不接受写入',
  'follow the steps above': '按上述步骤操作',
  'check that the server is running and that its client port is reachable from here; if it has stopped, see its log':
    '检查该服务器是否在运行、从这里能否访问其客户端端口；如果它已停止，请查看其日志',
  'fix the error above, so that this server can be checked too': '修复上述错误，以便检查这台服务器',
  "{text}; it isn't in the current configuration, so it was removed or the address is wrong":
    '{text}；它不在当前配置中，可能已被移除，或者地址有误',
  '{text}; the leader reports that it is in sync': '{text}；Leader 报告它已同步',
  '{servers} is unreachable at {address} ({text})': '{servers}（{address}）无法连接：{text}',
  '{servers} is unreachable ({text})': '{servers} 无法连接：{text}',
  "clients that use this address can't connect": '使用此地址的客户端无法连接',
  'remove the address from your connection strings, or correct it': '从连接字符串中删除或更正此地址',
  'clients may not be able to reach it either': '客户端可能也无法连接它',
  '{servers}: not checked, because the client port is unknown; name all servers with --server':
    '{servers}：客户端端口未知，因此未检查；请用 --server 指定所有服务器',
  "there may be problems that this report doesn't show": '可能存在此报告未显示的问题',
  'use --server, or add the client ports to the server.N lines': '使用 --server，或在 server.N 配置行中添加客户端端口',
  '{servers} serves reads only, because its disk is full': '{servers} 的磁盘已满，只能处理读请求',
  "it can't accept writes": '它无法接受写入',
  'free up disk space; the server then accepts writes again automatically': '释放磁盘空间；之后服务器会自动恢复写入',
  "{servers} can't join the ensemble: the disk is full": '{servers} 的磁盘已满，无法加入集群',
  'free up disk space; the server then rejoins automatically': '释放磁盘空间；之后服务器会自动重新加入',
  '{text}; it cannot reach {servers}': '{text}；它无法连接{servers}',
  '{servers} has no data, so it waits for a leader or for all other voters':
    '{servers} 没有数据，正在等待 Leader 或其他所有投票成员',
  '{servers} has had no leader for {time}': '{servers} 已有 {time} 没有 Leader',
  '{servers} has not been in sync with the leader for {time}': '{servers} 已有 {time} 未与 Leader 同步',
  '{servers} has no leader': '{servers} 没有 Leader',
  '{servers} is not in sync with the leader': '{servers} 未与 Leader 同步',
  'wait until it has caught up; its log shows the progress': '等待它完成同步；进度见其日志',
  "the other servers have a leader; this server's log says which of them it can't reach, or why a connection was refused":
    '其他服务器已有 Leader；此服务器的日志会说明它连不上哪些服务器，或连接被拒绝的原因',
  'The peer ports in the server.N lines must be open in both directions': 'server.N 配置行中的集群通信端口必须双向开放',
  'free up space on the disk of {servers}: an election needs a majority of the voters':
    '释放{servers} 的磁盘空间：选举需要多数投票成员参与',
  'start the other servers: a majority of the voters must reach each other':
    '启动其他服务器：多数投票成员必须能够相互连接',
  'start all servers: a server without data waits for every voter, in case another one has data':
    '启动所有服务器：没有数据的服务器会等待每个投票成员，以防其他成员持有数据',
  'start the other servers: a majority of the voters must have data and reach each other, or all voters must':
    '启动其他服务器：必须有多数投票成员持有数据且能相互连接，或者全部成员都能相互连接',
  '{servers} was removed from the ensemble': '{servers} 已从集群中移除',
  "it doesn't count towards a quorum": '它不计入多数派',
  "stop it if it's still running, and remove its address from your connection strings":
    '如果它仍在运行，请将其停止，并从连接字符串中删除其地址',
  "{servers} is not a member of the ensemble: it only observes, was removed, or hasn't been added yet":
    '{servers} 不是集群成员：它只是 Observer、已被移除或尚未添加',
  'stop it if it was removed, and add it if it should vote':
    '如果它已被移除，请将其停止；如果它应参与投票，请将其添加到集群',
  "{servers} can't connect to server {id}: {text}": '{servers} 与服务器 {id} 无法建立连接：{text}',
  "{servers} can't accept a connection from an unknown server: {text}": '{servers} 与一台未知服务器无法建立连接：{text}',
  'fix the error above; new certificates are reloaded automatically, other settings need a restart':
    '修复上述错误；新证书会自动加载，其他配置需要重启才能生效',
  "{servers} can't reach server {id}": '{servers} 无法连接服务器 {id}',
  'check that the other server is running, that its host name in zoo.cfg resolves on this server, and that no firewall blocks its peer port (the first port in its server.N line)':
    '检查对方是否在运行、此服务器能否解析它在 zoo.cfg 中的主机名，以及防火墙是否拦截了它的集群通信端口（server.N 配置行中的第一个端口）',
  'the ensemble waits for the changes up to {zxid} that {servers} had: all voters take part, but none can provide them':
    '集群正在等待{servers} 曾经持有的、截至 {zxid} 的变更：所有投票成员都已参与，但都无法提供这些变更',
  'Put the lost files back, and restart {servers}': '请放回丢失的文件，然后重启{servers}',
  'the ensemble waits for {servers}, which may have writes that the others lack, because {servers2} {_} recovering':
    '由于{servers2} 正在恢复，集群正在等待{servers}，它可能持有其他服务器缺少的写入',
  'Start {servers}': '请启动{servers}',
  'If that is impossible, run `roo recover zoo.cfg` on any running server; that can lose acknowledged writes':
    '如果无法做到，请在任意一台运行中的服务器上运行 `roo recover zoo.cfg`；这可能丢失已确认的写入',

  // Findings: disks and damage
  "{servers} has a stalled disk: it hasn't been able to log writes for {time}":
    '{servers} 的磁盘无响应：已有 {time} 无法写入事务日志',
  "the server can't acknowledge writes, so it counts as failed": '该服务器无法确认写入，因此视为故障',
  'check the disk, for example with dmesg and iostat, and what else uses it; the server resumes automatically when the disk responds':
    '检查磁盘（例如用 dmesg 和 iostat）以及其他占用它的程序；磁盘恢复响应后，服务器会自动继续工作',
  "{servers} is recovering, and doesn't count towards a quorum: {text}": '{servers} 正在恢复，不计入多数派：{text}',
  'it found damage {time} ago: {text}': '{time} 前发现数据损坏：{text}',
  'it has no data': '它没有数据',
  "it was interrupted while receiving a leader's snapshot": '它在接收 Leader 的快照时被中断',
  'another program or a standalone server has used its directory, or a file in it is old':
    '其他程序或单机服务器使用过它的目录，或其中有文件已过时',
  'its directory is a copy, which may be old': '它的目录是一份副本，可能已过时',
  "its data doesn't match the digest in its files": '它的数据与文件中的摘要不符',
  'its files were rolled back to an earlier state': '它的文件被回滚到了较早的状态',
  'its files are damaged': '它的文件已损坏',
  "it can't verify that its log has no gap": '它无法确认事务日志是否连续',
  'its data differs from that of most other servers': '它的数据与多数服务器不一致',
  'the ensemble has continued without its latest writes': '集群已在缺少其最新写入的情况下继续运行',
  "it can't repair itself while the ensemble has no leader": '集群没有 Leader 时，它无法自行修复',
  'follow the advice for the servers that have no leader': '按照针对没有 Leader 的服务器的建议操作',
  'until it has recovered, the ensemble tolerates fewer failures':
    '在它恢复之前，集群的容错能力下降',
  'keep the other servers running: it repairs itself as soon as it has a leader':
    '保持其他服务器运行：一旦有了 Leader，它就会自行修复',
  '{servers} found damage {time} ago, and has repaired it: {text}':
    '{servers} 在 {time} 前发现数据损坏，现已修复：{text}',
  '{servers} found damage {time} ago: {text}': '{servers} 在 {time} 前发现数据损坏：{text}',
  'a disk that has damaged data once may do it again': '损坏过数据的磁盘可能再次出错',
  'unless the files were changed by hand, check the disk, for example with dmesg and smartctl':
    '如果没有人手动改过这些文件，请检查磁盘，例如用 dmesg 和 smartctl',
  '{servers} was forced to continue with its remaining data {time} ago, by `roo recover`':
    '{time} 前，`roo recover` 强制{servers} 使用剩余数据继续运行',
  'acknowledged writes may have been lost': '已确认的写入可能已丢失',
  'check the data of your applications; `roo backup diff` compares it with a backup':
    '检查应用的数据；可以用 `roo backup diff` 与备份比较',
  '{servers} has a failing disk: it has found damage {count} times within a day':
    '{servers} 的磁盘存在故障：一天内发现了 {count} 次数据损坏',
  'a standalone server has no other copy of its data': '单机服务器的数据没有其他副本',
  "take a backup now; then move the data directory to another disk, or check the machine's memory":
    '立即备份；然后把数据目录迁移到其他磁盘，或检查机器的内存',
  'each repair reduces fault tolerance for a while, and after too many, the server stops':
    '每次修复都会暂时降低容错能力；次数过多时，服务器会停止',
  "replace the disk, or check the machine's memory; on an empty directory, a member of an ensemble copies everything from the others":
    '更换磁盘，或检查机器的内存；目录为空时，集群成员会从其他服务器复制全部数据',
  '{servers} had acknowledged writes that the ensemble has lost; it keeps them in {text}':
    '{servers} 曾持有集群已丢失的已确认写入；它们保存在 {text} 中',
  'clients were told that these writes had succeeded': '客户端已被告知这些写入成功',
  'list them with `roo log lost --data-dir DIR`, recover them with `roo restore`, and then move that directory away':
    '用 `roo log lost --data-dir DIR` 列出这些写入，用 `roo restore` 恢复，然后移走该目录',
  "server {id} wasn't checked for lost writes: run `roo status -s ADDRESS` with its address":
    '尚未检查服务器 {id} 是否保存着丢失的写入：请用它的地址运行 `roo status -s ADDRESS`',
  '{servers} is the leader, but so is server {id}': '{servers} 是 Leader，但服务器 {id} 也是',
  "each side accepts writes that the other doesn't see": '双方各自接受写入，彼此看不到',
  'stop the servers of one side, list the current servers in their zoo.cfg or its dynamicConfigFile, and run `roo recover zoo.cfg --rejoin` on each':
    '停止其中一方的服务器，在其 zoo.cfg 或 dynamicConfigFile 中列出当前的服务器，然后在每台上运行 `roo recover zoo.cfg --rejoin`',
  '{servers} is the leader, but its history is unrelated to that of server {id}':
    '{servers} 作为 Leader 所用的数据与服务器 {id} 上的数据来源不同',
  "clients don't see the writes that the other server has": '客户端看不到另一台服务器上的写入',
  "see that server's log, and keep its data directory until you know which data is right":
    '查看该服务器的日志；在确定哪份数据正确之前，保留其数据目录',
  'epoch {epoch} began a new timeline after zxid {zxid}, because {text}':
    'epoch {epoch} 在 zxid {zxid} 之后开始了新的时间线，因为{text}',
  'the election needed the vote of a server without data': '法定人数需要一台没有数据的服务器',
  'a member ran as a standalone server': '一个成员曾作为单机服务器运行',
  'all servers were restored or moved': '所有服务器都经过了恢复或迁移',
  '`roo recover` was run': '运行了 `roo recover`',
  'any later writes of the previous timeline were discarded': '上一条时间线在此之后的写入（如有）已被放弃',
  'if a server returns with such writes, `roo log lost --data-dir DIR` lists them':
    '如果有服务器带着这些写入返回，可用 `roo log lost --data-dir DIR` 列出',
  'Apache ZooKeeper runs on {servers}, without the checks for emptied, copied and rolled-back directories, for diverged histories, and for differing data':
    '{servers} 运行的是 Apache ZooKeeper，不会检查目录是否被清空、复制或回滚，也不会检查历史分叉和数据不一致',
  'a mistake with a data directory can lose writes without an alert': '对数据目录的误操作可能导致写入丢失，且没有告警',
  'complete the migration before you restore or replace a data directory': '先完成迁移，再恢复或替换数据目录',
  "{servers} has a digest mismatch: its data differs from another server's, and no majority has decided which is right":
    '{servers} 的摘要不匹配：其数据与另一台服务器不一致，且尚无多数派判定哪份正确',
  'clients may read wrong data, and a follower that differs from its leader accepts no new clients':
    '客户端可能读到错误的数据，且与 Leader 不一致的 Follower 不接受新客户端',
  'start the servers that are down, so that a majority decides; otherwise find out which data is wrong, and replace it':
    '启动已停止的服务器，由多数派判定；否则请查明哪份数据有误并将其替换',

  // Findings: resources
  '{servers}: the {kind} disk should have {size} {unit} free ({percent} %), but has only {text}':
    '{servers}：{kind}磁盘应有 {size} {unit}（{percent}%）可用空间，但只剩 {text}',
  '{servers}: the {kind} disk needs {size} {unit} of free space, but has only {text}':
    '{servers}：{kind}磁盘需要 {size} {unit} 可用空间，但只剩 {text}',
  'the server will keep fewer snapshots and logs, or stop if it is not allowed to remove any':
    '服务器将减少保留的快照和日志；如果不允许删除，服务器将停止',
  log: '日志',
  snapshot: '快照',
  "a server can't accept writes once its disk is full": '磁盘写满后，服务器将无法接受写入',
  'free up space or enlarge the disk; autopurge.snapRetainCount limits old snapshots':
    '释放空间或扩容磁盘；autopurge.snapRetainCount 可以限制旧快照的数量',
  '{servers}: the slowest 1 % of disk syncs take {ms} ms or more': '{servers}：最慢的 1% 的刷盘耗时 {ms} ms 以上',
  'every write waits for a sync on a majority of the servers': '每次写入都要等待多数服务器刷盘',
  'put dataLogDir on a fast disk that nothing else uses': '把 dataLogDir 放在独占的高速磁盘上',
  '{servers}: {text} has expired': '{servers}：{text}已过期',
  '{servers}: {text} expires in {time}': '{servers}：{text}将在 {time} 后过期',
  'the certificate of the client {text} has expired': '客户端 {text} 的证书已过期',
  'the certificate of the client {text} expires in {time}': '客户端 {text} 的证书将在 {time} 后过期',
  '{text} has expired: {text2}': '{text}已过期：{text2}',
  '{text} expires in {time}: {text2}': '{text}将在 {time} 后过期：{text2}',
  'the certificate for {text}': '面向{text}的证书',
  clients: '客户端',
  'other servers': '其他服务器',
  'the admin server': '管理服务',
  'the CA {text} in {key}': '{key} 中的 CA {text} ',
  'the revocation list of {text} in {key}': '{key} 中 {text} 的证书吊销列表',
  'new TLS connections that depend on it fail once it has expired': '过期后，依赖它的新 TLS 连接会失败',
  "renew it, and replace the file in {key}; a restart isn't needed": '续期并替换 {key} 中的文件；无需重启',
  'renew it, and let the client reconnect with the new one': '续期，并让客户端用新证书重新连接',
  'the server has failed to renew it: fix the error in its log': '服务器自动续期失败：请修复其日志中的错误',
  'leaked credentials can let an attacker in, and lost or expired ones can lock you out': '凭据泄露可能招致入侵，丢失或过期则可能导致无法访问',
  '{servers}: the continuous backup has been failing for {time}: {text}':
    '{servers}：持续备份已连续失败 {time}：{text}',
  'see its log or run roo doctor': '请查看其日志，或运行 roo doctor',
  'see its log': '请查看其日志',
  "if the ensemble's data is lost or deleted now, the latest changes can't be restored":
    '如果集群的数据此时丢失或被删除，最近的变更将无法恢复',
  'fix the backup storage, or correct backup.url or the credentials': '修复备份存储，或更正 backup.url 或凭据',
  '{servers}: znodes use {used} {unit} of the {text} allowed; for more room, set {setting}':
    '{servers}：znode 占用了 {used} {unit} 内存，上限为 {text}；继续增长需要 {setting}',
  'at the limit, writes that add nodes or data are refused': '达到上限后，新增节点或数据的写入会被拒绝',
  'delete nodes (roo du shows the largest subtrees), or raise memoryLimitBytes': '删除节点（roo du 可列出最大的子树），或调高 memoryLimitBytes',
  '{servers} has {open} open files; the limit is {max}': '{servers} 打开了 {open} 个文件，上限为 {max}',
  'each connection needs a file descriptor; at the limit, new clients are refused':
    '每个连接都需要一个文件描述符；达到上限后，新客户端会被拒绝',
  'raise the limit (LimitNOFILE in the systemd unit, or ulimit -n)':
    '提高上限（systemd 单元中的 LimitNOFILE，或 ulimit -n）',
  '{servers} has logged {count} {_} in the last hour; the latest: {text}':
    '{servers} 在最近一小时记录了 {count} 个错误；最新的是：{text}',
  'an operation has failed on the server': '服务器上有操作失败',
  'follow the advice in each message; see the log for earlier errors': '按照每条消息中的建议操作；更早的错误见日志',
  'session passwords on {servers} can be derived from the session ids': '{servers} 的会话密码可以从会话 ID 推算出来',
  'a client that can read an ephemeral node can take over the session of its owner':
    '能读取临时节点的客户端可以接管其所有者的会话',
  'unless you need to be able to roll back to Apache ZooKeeper, {text}': '如果不需要回退到 Apache ZooKeeper，请{text}',
  'server {name}: open to unauthorized access: {texts}': '服务器 {name} 存在未授权访问风险：{texts}',
  'only ACLs and firewalls protect the data': '数据仅受 ACL 和防火墙保护',
  'change these settings, and restart the server': '修改这些设置并重启服务器',
  'change these settings, or, once all members run RooKeeper, secure the ensemble with `roo init --adopt zoo.cfg` on one host and `roo join TOKEN --adopt zoo.cfg` on the others':
    '修改这些设置；或在所有成员都运行 RooKeeper 后，在一台主机上运行 `roo init --adopt zoo.cfg`，在其余主机上运行 `roo join TOKEN --adopt zoo.cfg`',
  'once `roo status` shows no clients on the plain port, remove clientPort from {file} (and any clientPortAddress), and restart the server':
    '待 `roo status` 显示明文端口已无客户端后，从 {file} 中删除 clientPort 和 clientPortAddress（如有）并重启服务器',
  'set secretSessionPasswords=true and restart the server': '设置 secretSessionPasswords=true 并重启服务器',
  "run RooKeeper on all members, and remove secretSessionPasswords=false if it's set":
    '让所有成员都运行 RooKeeper，并删除 secretSessionPasswords=false（如果已设置）',
  'Existing sessions are kept': '现有会话不受影响',
  "clocks, settings, open files and errors weren't checked: {text}": '未检查时钟、配置、打开的文件和错误：{text}',
  "a server without a leader doesn't accept sessions": '没有 Leader 的服务器不接受会话',
  'solve the other problems first, and run this again once the ensemble has a leader':
    '先解决其他问题，待集群恢复服务后再检查',
  'a disk is stalled': '有磁盘无响应',
  'run this again once it responds': '待它恢复响应后再检查',
  'follow the advice above, and run this again': '按上述建议操作，然后再检查',
  "{servers} doesn't send them to the console; run roo doctor": '{servers} 不向控制台提供这些信息；请运行 roo doctor',

  // Findings: consistency
  'standalone: {text}; a server without server.N lines in its configuration replicates nothing':
    '单机模式：{text}；配置中没有 server.N 行的服务器不会复制数据',
  '{servers} each claim to be the leader: they belong to different ensembles, or all but one are about to step down':
    '{servers} 都声称自己是 Leader：它们属于不同的集群，或者除一台之外都即将卸任',
  '{servers} have different {text}': '{servers} 的配置不一致：{text}',
  'write the same server.N lines on every server, and restart them one by one':
    '在每台服务器上写入相同的 server.N 配置行，然后逐台重启',
  'each of them may elect a leader of its own': '它们可能各自选出 Leader',
  '{servers} reports the id {id}': '{servers} 报告的 ID 是 {id}',
  'the other servers refuse it': '其他服务器会拒绝它',
  'correct its myid file and any id in its zoo.cfg, or its address in the server.N lines': '更正它的 myid 文件和 zoo.cfg 中的 id，或它在 server.N 配置行中的地址',
  '{first} and {second} both report the id {id}: correct the myid file in the data directory of one of them, and restart it':
    '{first} 和 {second} 报告的 ID 都是 {id}：请更正其中一台数据目录中的 myid 文件，然后重启',
  'only one of them can join the ensemble': '其中只有一台能加入集群',
  'give each server the id of its own server.N line': '让每台服务器使用与其 server.N 配置行对应的 ID',
  '{text}; if it was removed, just stop it': '{text}；如果它已被移除，直接停止即可',
  '{servers} lists {text} in its zoo.cfg, which differs from the current configuration; to change the ensemble, restart the other servers with the same list, otherwise correct the file and restart server {id}':
    '{servers} 的 zoo.cfg 列出的是 {text}，与当前配置不同；如需变更集群，请用相同的列表重启其他服务器，否则请更正该文件并重启服务器 {id}',
  "a membership change isn't complete, or the file is out of date": '成员变更尚未完成，或该文件已过时',
  '{servers} started with a server list that is now out of date': '{servers} 启动时使用的服务器列表已过时',
  'a server that loses its data needs the current list to find its ensemble': '丢失数据的服务器需要当前的列表才能找到集群',
  'replace the list in zoo.cfg with these lines before the next restart:':
    '请在下次重启前将 zoo.cfg 中的列表替换为以下配置行：',
  'server {id} is joining, and is still receiving the data': '服务器 {id} 正在加入，仍在接收数据',
  "server {id} has caught up, but isn't a member: add it with `roo member add` or `roo member replace`, or repeat an interrupted `roo join`":
    '服务器 {id} 已完成同步，但还不是成员：请用 `roo member add` 或 `roo member replace` 添加，或重新运行被中断的 `roo join`',
  'the servers have different versions: {text}': '各服务器的版本不同：{text}',
  "that's fine during an upgrade, but new features may not work yet": '升级期间这是正常的，但新功能可能还不可用',
  'complete the upgrade': '完成升级',
  "the clock of server {ahead} is {time} ahead of server {behind}'s":
    '服务器 {ahead} 的时钟比服务器 {behind} 快 {time}',
  'node timestamps, TTLs, log timestamps and certificate checks depend on the clock':
    '节点时间戳、TTL、日志时间戳和证书校验都依赖时钟',
  'synchronise the clocks with NTP, for example with chrony': '用 NTP 同步时钟，例如使用 chrony',
  '{text}; did you mean {key}?': '{text}；是否应为 {key}？',
  'unknown key {_} on {servers}; roo doctor shows its name': '{servers} 上有未知的配置项；运行 roo doctor 可查看其名称',
  'unknown key {key} on {servers}': '{servers} 上有未知的配置项 {key}',
  'it has no effect': '它不会生效',
  'correct or remove it, and restart the server': '更正或删除它，然后重启服务器',
  '{servers} {_} settings that the rest of the ensemble has: {text}': '{servers} 缺少其他服务器已有的配置项：{text}',
  'a missing setting gets its default, so the servers may behave differently':
    '缺少的配置项会使用默认值，因此各服务器的行为可能不同',
  'set them on all servers or on none, and restart the changed servers one by one':
    '在所有服务器上统一设置或删除这些配置项，然后逐台重启改动过的服务器',
  'settings differ between the servers: {text}': '各服务器的配置不一致：{text}',
  'the servers may behave differently': '各服务器的行为可能不同',
  'use the same values on all servers, and restart the changed servers one by one':
    '在所有服务器上使用相同的值，然后逐台重启改动过的服务器',

  // Errors
  "This isn't possible: {text}": '无法执行此操作：{text}',
  'This would exceed a quota': '此操作会超出配额',
  "Nothing was changed: this server can't serve clients at the moment":
    '未做任何修改：此服务器目前无法为客户端提供服务',
  'See the Ensemble page': '请查看“集群”页面',
  'The request timed out, so the change may or may not have been applied': '请求超时，无法确定修改是否已生效',
  'Check before you try again': '请先检查再重试',
  'The server rejected the request: {text}': '服务器拒绝了请求：{text}',
  'This node is reserved for the servers': '此节点为服务器保留',
  'The parent of this node was deleted, too': '此节点的父节点也已被删除',
  'Only {done} of {total} nodes were restored: {text}': '{total} 个节点中只恢复了 {done} 个：{text}',
  "An ephemeral node can't be restored: it belongs to its session": '临时节点属于其会话，无法恢复',
  'Restore the parent': '请恢复父节点',
  'This is too much data: restore a smaller part of the tree, or use roo restore':
    '数据过多：请恢复较小的子树，或使用 roo restore',
  "The audit log can't be written: see the server's log": '无法写入审计日志：请查看服务器日志',
  'There are too many nodes to delete them at once': '节点过多，无法一次删除',
  'Delete smaller parts, or use roo deleteall': '请分批删除，或使用 roo deleteall',
  'The server has too little memory for this': '服务器内存不足，无法执行此操作',
  'Use roo restore': '请使用 roo restore',
  "The server's snapshots and logs don't go back that far": '服务器的快照和日志无法回溯到那么早',
  'Use roo restore with a backup': '请使用 roo restore 从备份恢复',
  'The server is still loading its data': '服务器仍在加载数据',
  'Try again in a moment': '请稍后重试',
  "This request doesn't come from the console, or its page is too old: reload it":
    '此请求并非来自控制台，或页面已过期：请刷新页面',
  'Log in to see nodes: this server requires one of the schemes in enforce.auth.schemes':
    '请登录以查看节点：此服务器要求使用 enforce.auth.schemes 中的认证方式',
  "This server's clients need a certificate": '此服务器的客户端需要证书',
  'To see nodes, run `roo console` with one': '要查看节点，请使用证书运行 `roo console`',
  '`roo console` uses the login of the command line': '`roo console` 使用命令行的登录凭据',
  'If everybody who reaches this port may see them, set admin.api.enabled=true':
    '如果允许所有能访问此端口的人查看节点，请设置 admin.api.enabled=true',
  'Your address is unknown behind this proxy': '经过此代理后无法得知你的地址',
  "Log in to see nodes, as a user of the server's JAAS file, or set IPAuthenticationProvider.usexforwardedfor=true":
    '请以服务器 JAAS 文件中的用户登录以查看节点，或设置 IPAuthenticationProvider.usexforwardedfor=true',
  "Log in to see nodes, as a user of the server's JAAS file or with a client certificate":
    '请以服务器 JAAS 文件中的用户或使用客户端证书登录以查看节点',
  'Invalid request: {text}': '请求无效：{text}',
  "it's too long": '请求过长',
  'timed out reading the body': '请求未能及时送达',
  "Internal error: see the server's log": '内部错误：请查看服务器日志',
  "This isn't the name of the node that would be deleted": '这不是要删除的节点的名称',
  'Changes are off': '尚未允许修改',
  'Turn them on first: they stay on for 15 minutes': '请先允许修改，有效期为 15 分钟',
  'This console is read-only: set console=write to allow changes': '此控制台为只读：设置 console=write 以允许修改',
  'A snapshot was just taken': '刚刚已创建过快照',
  'Try again later': '请稍后重试',
  'The snapshot failed: {text}': '创建快照失败：{text}',
  'The console never acts as the superuser': '控制台不会以超级用户身份操作',
  'Log in as another user, or use roo': '请以其他用户登录，或使用 roo',
  'The user or the password is wrong': '用户名或密码错误',
  'Too many console tabs are open': '打开的控制台标签页过多',
  'Close some, or use another server': '请关闭一些，或使用其他服务器',
  'There is no such node': '节点不存在',
  'It may have been deleted': '它可能已被删除',
  'Permission denied: log in as a user who can read this node': '没有权限：请以有权读取此节点的用户登录',
  'Permission denied: log in as a user who can change this node': '没有权限：请以有权修改此节点的用户登录',
  'Permission denied: {text}': '没有权限：{text}',
  'The console never acts as the superuser, but roo can': '控制台不会以超级用户身份操作，但 roo 可以',
  "The server can't read its data directory: see its log": '服务器无法读取其数据目录：请查看其日志',
  'There is no such session': '会话不存在',
  'It may have ended already': '它可能已经结束',
  'This node already exists': '节点已存在',
  'Another client has changed this': '其他客户端已修改了此内容',
  'Review it and try again': '请查看后重试',
};
