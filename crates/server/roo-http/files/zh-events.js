// Chinese for the server's events. zh-server.js explains the patterns. `{client}` matches an address, which may be
// followed by a user in parentheses.

export default {
  // Starts, stops, pauses and disks
  'started RooKeeper {version}': '已启动 RooKeeper {version}',
  '{text} after an unclean stop, such as a kill, a fatal error or a power failure':
    '{text}；上次未正常停止，可能是进程被杀、致命错误或断电',
  stopped: '已停止',
  'this process was paused for {time}: it was suspended, swapped out or got no CPU time':
    '进程停顿了 {time}：它被挂起、被换出内存，或未获得 CPU 时间',
  'the disk has been slow for {time}: syncs take {ms} ms': '磁盘已持续缓慢 {time}：同步耗时 {ms} 毫秒',
  'the disk was slow for {time}: syncs took up to {ms} ms': '磁盘曾持续缓慢 {time}：同步最长耗时 {ms} 毫秒',

  // Leaders and members
  'elected leader for epoch {epoch} in {ms} ms: {text}': '用时 {ms} 毫秒当选 epoch {epoch} 的 Leader：{text}',
  '{_} server {id} in epoch {epoch} after {ms} ms without a leader':
    '在没有 Leader {ms} 毫秒后，开始跟随服务器 {id}（epoch {epoch}）',
  'elected leader (first start)': '当选 Leader（首次启动）',
  'elected leader for epoch {epoch}, {ms} ms after starting': '启动 {ms} 毫秒后当选 epoch {epoch} 的 Leader',
  '{_} server {id} in epoch {epoch}, {ms} ms after starting': '启动 {ms} 毫秒后开始跟随服务器 {id}（epoch {epoch}）',
  'no leader: {text}': '没有 Leader：{text}',
  'still no leader: serving reads only, to clients that accept a read-only server':
    '仍然没有 Leader：仅向接受只读服务器的客户端提供读服务',
  'handing over leadership to server {id}: {text}': '正在将 Leader 角色移交给服务器 {id}：{text}',
  'lost server {id}: {text}': '与服务器 {id} 失联：{text}',
  'server {id} is back after {time}': '服务器 {id} 在 {time} 后恢复连接',
  'the members changed: {text}; voters: {servers}': '成员已变更：{text}；投票成员：{servers}',
  '{kind} server {id}, {text}': '{kind}服务器 {id}，{text}',
  '{kind} server {id}': '{kind}服务器 {id}',
  added: '添加了',
  removed: '移除了',
  changed: '修改了',

  // Their causes
  'this server is stopping': '此服务器正在停止',
  'requested by {client}': '由 {client} 发起',
  "it isn't connected": '对方未连接',
  'it stopped answering': '对方停止响应',
  'server {id} stopped answering': '服务器 {id} 停止响应',
  'the connection to server {id} was closed': '与服务器 {id} 的连接已关闭',
  'this server handed over to server {id}': '此服务器已移交给服务器 {id}',
  'this server handed over to server {id}, whose disk is faster': '此服务器已移交给磁盘更快的服务器 {id}',
  'this server handed over to server {id}, which has a higher priority': '此服务器已移交给优先级更高的服务器 {id}',
  'this server lost its quorum, or had to step down': '此服务器失去了多数派，或不得不卸任',
  'leader {id} is stepping down: {text}': 'Leader {id} 正在卸任：{text}',
  'server {id} changed the membership': '服务器 {id} 变更了成员',
  'this server stopped following server {id}, because {text}': '此服务器不再跟随服务器 {id}，因为{text}',
  'the membership has changed': '成员已变更',
  'a leadership transfer was requested': '收到了移交 Leader 的请求',
  'it is shutting down': '它正在关闭',
  'its disk is slow or has stalled': '它的磁盘缓慢或无响应',
  'another server has a higher leaderPriority': '另一台服务器的 leaderPriority 更高',
  "this server isn't the leader": '此服务器不是 Leader',
  "this server's role has changed": '此服务器的角色已改变',
  'it stopped responding': '对方停止响应',
  "it didn't acknowledge a write in time": '对方未及时确认写入',
  'it sent an unexpected message': '对方发送了意外的消息',
  'it has newer data than this leader': '对方的数据比此 Leader 的新',
  "its epoch is older than this server's acceptedEpoch": '对方的 epoch 早于此服务器的 acceptedEpoch',
  "it has accepted a later epoch than this leader's": '对方已接受比此 Leader 更新的 epoch',
  'it has a newer list of servers': '对方的服务器列表版本更高',
  'a write is missing': '缺少一次写入',
  'it needs a snapshot, because older logs are no longer available': '较早的日志已不存在，对方需要快照',
  'this server needs a snapshot': '此服务器需要快照',
  'it lacks writes that may have been acknowledged': '对方缺少可能已确认的写入',
  'it has reconnected': '对方已重新连接',
  'it is already connected': '对方已经连接',
  'it sent too many requests at once': '对方一次发送了过多请求',
  'the leader is stepping down': 'Leader 正在卸任',

  // Clients
  '{text} expired {time} after its last contact, with {count} {_} {_}':
    '{text} 在最后一次通信 {time} 后过期，涉及 {count} 个临时节点',
  '{text} expired, with {count} {_} {_}': '{text} 已过期，涉及 {count} 个临时节点',
  '{text} was closed, with {count} {_} {_}': '{text} 已关闭，涉及 {count} 个临时节点',
  '{text} deleted {count} nodes of a subtree in {time}': '{text} 在 {time} 内删除了子树中的 {count} 个节点',
  'session {session} of {client}': '{client} 的会话 {session}',
  'session {session}': '会话 {session}',
  'ending session {session} at the request of {client}': '应 {client} 的请求，正在结束会话 {session}',
  'heavy load from {host}: {reads} reads, {writes} writes and {size} MB a second, led by session {session} of {client}':
    '来自 {host} 的高负载：每秒 {reads} 次读、{writes} 次写、{size} MB，主要来自 {client} 的会话 {session}',
  'the heavy load from {host} ended after about {time} and {count} requests':
    '来自 {host} 的高负载已结束，持续约 {time}，共 {count} 个请求',
  '{count} more {text} in the last {seconds}s, which other servers may count too; `roo events` finds the latest by path or session':
    '最近 {seconds} 秒内另有 {count} {text}，其他服务器可能重复计数；可用 `roo events` 按路径或会话查找最近的记录',
  'sessions expired': '个会话过期',
  'subtrees were deleted': '棵子树被删除',
  'similar events happened': '个类似事件',

  // Warnings and errors in the log
  '{count} more lines like this one left out: {text}': '另有 {count} 行类似日志已省略：{text}',
  'forceSync=no: a power failure can lose acknowledged writes': 'forceSync=no：断电可能丢失已确认的写入',
  'syncing the log was slow: clients are waiting for the disk': '日志同步缓慢：客户端正在等待磁盘',
  "the disk is stalled: this server can't log any writes until it responds; check the disk, for example with dmesg and iostat":
    '磁盘无响应：恢复之前，此服务器无法记录任何写入；请用 dmesg、iostat 等检查磁盘',
  "the disk of {path} is full: this server can't join its ensemble until {size} MiB are free":
    '{path} 所在的磁盘已满：腾出 {size} MiB 之前，此服务器无法加入集群',
  'the disk of {path} is full: this server serves reads only, until space is freed':
    '{path} 所在的磁盘已满：腾出空间之前，此服务器只提供读服务',
  "less than {limit} % of the disk of {path} is free: when it's full, this server stops. Remove other files, or enlarge the disk":
    '{path} 所在磁盘的剩余空间不足 {limit}%：写满后此服务器会停止。请删除其他文件或扩容',
  'cannot write a snapshot; the log still holds everything': '无法写入快照；日志中仍有全部数据',
  'unfinished snapshot ignored': '已忽略未完成的快照',
  'the continuous backup is failing: {text}': '持续备份失败：{text}',
  "this server is recovering: it fetches the missing data from the leader, and doesn't count towards a quorum until then":
    '此服务器正在恢复：它会从 Leader 获取缺失的数据，在此之前不计入多数派',
  'closing clients, so that they can reach another server before their sessions expire: this server has had no contact with a quorum for too long':
    '此服务器与多数派失联过久，正在断开客户端，以便它们在会话过期前改连其他服务器',
  'refused a client that has seen newer data than this server has; if the data was deleted or replaced by an older copy, restart the clients':
    '已拒绝一个客户端：它见过的数据比此服务器的新；如果数据曾被删除或换成旧副本，请重启客户端',
  'refused a write because znodes use too much memory: delete nodes, or raise memoryLimitBytes if the machine has more':
    '节点占用内存过多，已拒绝写入：请删除节点，或在内存充足时调高 memoryLimitBytes',
  'closed a client: its request has {size} bytes, and jute.maxbuffer allows {limit}':
    '已断开客户端：其请求有 {size} 字节，而 jute.maxbuffer 的上限为 {limit}',
  'slow request': '慢请求',
  'authentication failed': '认证失败',
  "a client couldn't log in": '客户端登录失败',
  'a login to the console has failed': '控制台登录失败',
  'admin command refused': '已拒绝管理命令',
  'this is a bug in RooKeeper, please report it: {text}': '这是 RooKeeper 的缺陷，请向我们报告：{text}',
  'cannot raise the open file limit; the server may run out of connections':
    '无法提高打开文件数上限；可用连接数可能不足',
  "cannot report the server's state to systemd": '无法向 systemd 报告服务器状态',
  'logLevel={text}: {text2}; keeping the current level': 'logLevel={text}：{text2}；保持当前级别',
  'logLevel={text}: {text2}; using info': 'logLevel={text}：{text2}；改用 info',
  'ignored SIGQUIT: there is no JVM, so there is no thread dump; use the four-letter word mntr instead':
    '已忽略 SIGQUIT：没有 JVM，也就没有线程转储；请改用四字命令 mntr',
  'ignored an unsupported signal': '已忽略不支持的信号',
  'received a second signal: stopping at once': '收到第二个信号：立即停止',
  'cannot start a thread, so a second signal has no effect': '无法启动线程，因此第二个信号不会生效',
  'received SIGHUP, but cannot reload the configuration: {text}': '收到 SIGHUP，但无法重新加载配置：{text}',
  'these changed settings require a restart: {text}': '以下配置修改需要重启才能生效：{text}',
  'cannot change {path}: {text}; this server records changes of the ensemble in {path2} instead, which then overrides the server lines of zoo.cfg; copy them from there before you return to Apache ZooKeeper':
    '无法修改 {path}：{text}；集群变更改为记录在 {path2} 中，并优先于 zoo.cfg 的 server 配置行；回退到 Apache ZooKeeper 前，请从中复制这些行',
  'new logs and snapshots are not encrypted, because of encryption.enabled=false':
    '由于 encryption.enabled=false，新的日志和快照不会加密',
  'every user of this machine can read the keys: run `chmod 600 {path}`':
    '本机所有用户都能读取密钥：请运行 `chmod 600 {path}`',
  '{path} is in the directory that it protects, so a backup of that directory can be decrypted by anyone: move the keys elsewhere':
    '{path} 位于它所保护的目录中，任何人都能解密该目录的备份：请将密钥移到别处',
  "the console can't read the logs": '控制台无法读取事务日志',
  'refused an API client: {text}': '已拒绝 API 客户端：{text}',
  'the HTTP thread failed': 'HTTP 线程出错',
  'the admin server thread panicked': '管理服务线程崩溃',
  'refused a connection for the admin server: too many files are open': '已拒绝管理服务的连接：打开的文件过多',
  'the admin server is off: cannot listen on {address}: {text}; choose another port with admin.serverPort, or set admin.enableServer=false':
    '管理服务未启动：无法监听 {address}：{text}；请用 admin.serverPort 另选端口，或设置 admin.enableServer=false',
  'nothing was restored: {text}': '未恢复任何数据：{text}',
  "the disk is full: removed the old files in {path}, which the leader's data had replaced":
    '磁盘已满：已删除 {path} 中被 Leader 数据取代的旧文件',
  'the ensemble has lost acknowledged writes, which this server keeps in {path}: list them with `roo log lost --data-dir DIR`, recover them with `roo restore`, and then move that directory away':
    '集群丢失了已确认的写入，此服务器将其保存在 {path} 中：请用 `roo log lost --data-dir DIR` 列出，用 `roo restore` 恢复，然后移走该目录',
  'cannot remove files that were put aside earlier': '无法删除先前移出的文件',
  'this data directory is a copy, and the configuration names none of the servers of its ensemble: this server keeps the data, and forgets those servers':
    '此数据目录是副本，且配置中没有其原集群的任何服务器：此服务器保留数据，并清除原成员记录',
  "there are snapshots, but no logs with later changes: if Apache's server kept them elsewhere, stop this server, and start it with that dataLogDir and with a new dataDir that has only a copy of {path} in its version-2; what was written since this start is lost then":
    '有快照，但没有记录后续变更的日志：如果 Apache 服务器将日志存放在别处，请停止此服务器，改用原 dataLogDir 和新的 dataDir（其 version-2 中只放 {path} 的副本）启动；这会丢失本次启动以来的写入',
  'cannot record which files may be purged': '无法记录哪些文件可以清理',
  'zoo.cfg differs from the current configuration in its servers, roles or weights, and only its addresses are used: `roo doctor` prints the lines to correct, and `roo reconfig` changes the ensemble':
    'zoo.cfg 中的服务器、角色或权重与当前配置不同，仅采用其中的地址：`roo doctor` 可列出需更正的行，`roo reconfig` 可变更集群',
  'the server list in zoo.cfg is out of date, because a command has changed the ensemble: `roo doctor` prints the current lines':
    '集群已通过命令变更，zoo.cfg 中的服务器列表已过时：`roo doctor` 可列出当前的配置行',
  "this server isn't a member of the ensemble: add it with `roo member add` or `roo member replace`, or stop it if it was removed":
    '此服务器不是集群成员：请用 `roo member add` 或 `roo member replace` 添加；如果它已被移除，请将其停止',
  'zoo.cfg differs from the current configuration in its servers, addresses, roles or weights; the change takes effect when most servers of both lists have restarted with the new one':
    'zoo.cfg 中的服务器、地址、角色或权重与当前配置不同；新旧列表中各有多数服务器以新列表重启后，变更才会生效',
  '{path} is empty, although a server has used it: starting without data. Set db.autocreate=false to prevent this':
    '{path} 曾被服务器使用，现在却是空的：将以无数据状态启动。设置 db.autocreate=false 可阻止这种启动',
  '{text}; nothing is lost, because other files contain the same data': '{text}；其他文件中有相同的数据，因此没有丢失',
  'this copy of a data directory ends at {zxid}, although its original had reached {zxid2}':
    '此数据目录副本止于 {zxid}，而原目录已到达 {zxid2}',
  'this data directory is a copy or a backup, and has no changes after {zxid}':
    '此数据目录是副本或备份，不含 {zxid} 之后的变更',
  'starting with the remaining data, as requested by `roo recover`': '按 `roo recover` 的要求，使用剩余数据启动',
  "{text}. This server is recovering: it gets the right data from the leader, and doesn't count towards a quorum until then":
    '{text}。此服务器正在恢复：它会从 Leader 获取正确的数据，在此之前不计入多数派',
  "a file system of this server can't sync directories, so a power failure may lose new files and the writes in them: for production, keep the data on a local disk or volume":
    '此服务器的某个文件系统无法同步目录，断电可能丢失新文件及其中的写入：生产环境请将数据放在本地磁盘或卷上',
  "cannot install the leader's snapshot, retrying: {text}": '无法安装 Leader 的快照，正在重试：{text}',
  'server {id} closes every election connection, and its log says why':
    '服务器 {id} 关闭了每一个选举连接，原因见它的日志',
  'this server is more than syncLimit behind its leader, so its reads are stale: write less, or give it a faster link':
    '此服务器落后 Leader 已超过 syncLimit，读到的数据已过时：请减少写入，或为它提供更快的链路',
  "this server is more than syncLimit behind its leader because its disk is too slow, so it turns its clients away until it has caught up: write less, or give it a faster disk":
    '此服务器因磁盘过慢而落后 Leader 超过 syncLimit，在追上之前会拒绝客户端：请减少写入，或为它提供更快的磁盘',
  'closing the election connection with server {id}: it sent {text}':
    '正在关闭与服务器 {id} 的选举连接：对方发送了 {text}',
  "cannot listen on port {port}: {text}; until then, Apache's observers must use other servers (observerMasterPort)":
    '无法监听端口 {port}：{text}；解决之前，Apache 的 Observer 须使用其他服务器（observerMasterPort）',
  'cannot get random numbers: {text}': '无法获取随机数：{text}',
  'closing the election stream with server {id}: it sent {text}': '正在关闭与服务器 {id} 的选举流：对方发送了 {text}',
  '{text}; trying again each second': '{text}；每秒重试一次',
  '{text}; still trying after {time} s': '{text}；已过 {time} 秒，仍在重试',
  "{text}; until then, Apache ZooKeeper servers can't vote with this one":
    '{text}；解决之前，Apache ZooKeeper 服务器无法与此服务器一同投票',
  'cannot renew the Kerberos ticket for {host}, which expires in {time} s: {text}':
    '无法续期 {host} 的 Kerberos 票据，它将在 {time} 秒后过期：{text}',
  'server {id} has no shared secret yet, so anyone who reaches the peer port can pretend to be that server: copy roo.secret next to its myid file and restart it':
    '服务器 {id} 还没有共享密钥，任何能访问集群通信端口的人都可以冒充它：请将 roo.secret 复制到其 myid 所在目录并重启它',
  'cannot accept a connection from another server: {text}': '无法接受其他服务器的连接：{text}',
  'closing link {link} to server {id}: it sent {text}': '正在关闭连接 {link}：服务器 {id} 发送了 {text}',
  'server {id} is too slow, {size} bytes are waiting for it: closing link {link}':
    '服务器 {id} 过慢，已积压 {size} 字节：正在关闭连接 {link}',
  'server {id} has not received anything for {time}: closing link {link}':
    '服务器 {id} 已有 {time} 未接收数据：正在关闭连接 {link}',
  'a message of {size} bytes for server {id} exceeds the limit of {limit} bytes, closing link {link}: raise jute.maxbuffer on all servers':
    '一条 {size} 字节的消息（发往服务器 {id}）超过了 {limit} 字节的上限，正在关闭连接 {link}：请在所有服务器上调高 jute.maxbuffer',
  'cannot read a snapshot for an operator': '无法读取运维人员请求的快照',
  "the disk is failing: this server has found damage {count} times within a day. Replace the disk, or check the machine's memory; after {limit} times within an hour, the server stops":
    '磁盘存在故障：一天内发现了 {count} 次数据损坏。请更换磁盘或检查内存；一小时内达到 {limit} 次，服务器就会停止',
  'znodes are close to their memory limit, at which creates fail: delete nodes, or raise memoryLimitBytes':
    '节点占用的内存接近上限，届时将无法创建节点：请删除节点，或调高 memoryLimitBytes',
  "this server is the leader, but so is server {id}, and neither side sees the other's writes: `roo status` says what to do":
    '此服务器和服务器 {id} 都是 Leader，双方看不到彼此的写入：处理方法见 `roo status`',
  '{text}: {text2} is limited to {name}={limit}': '{text}：{text2} 的限额为 {name}={limit}',
  'a subtree': '子树',
  'cannot accept connections: {text}; trying again': '无法接受连接：{text}；正在重试',
  "refused {count} more connections that aren't in this log": '另有 {count} 个连接被拒绝，未记入日志',
  'refused a connection: cannot begin a TLS handshake': '已拒绝连接：无法开始 TLS 握手',
  'refused a connection: cannot configure its socket': '已拒绝连接：无法配置其套接字',
  'refused a connection: cannot watch its socket': '已拒绝连接：无法监视其套接字',
  'refused a connection: {text}': '已拒绝连接：{text}',
  'connections use too much memory: closed a connection of the client that uses the most; raise memoryLimitBytes if the machine has more':
    '连接占用内存过多：已关闭占用最多的客户端的一个连接；内存充足时请调高 memoryLimitBytes',
  'listening on {open} instead of {address} until the next start': '下次启动之前，将监听 {open} 而非 {address}',
  'cannot wait for client sockets: {text}': '无法等待客户端套接字：{text}',
  'closed a client: its unread replies and events exceed their share of memoryLimitBytes':
    '已断开客户端：其未读取的响应和事件超出了在 memoryLimitBytes 中的份额',
  "cannot use the {key} in this server's line: {text}": '无法使用此服务器配置行中的 {key}：{text}',
  'closed a client that expects another ensemble': '已断开客户端：它要连接的是另一个集群',
  'closed a client with too many identities': '已断开客户端：其身份过多',
  'closed a client: large requests in progress exceed largeRequestMaxBytes':
    '已断开客户端：处理中的大请求超过了 largeRequestMaxBytes',
  'refused a write because of a quota; `roo quota` shows which ones are full. When memory is short, names, ACLs and all data count too':
    '超出配额，已拒绝写入；`roo quota` 可显示哪些配额已满。内存紧张时，名称、ACL 和全部数据也会计入',
  'cannot answer `roo recover`': '无法响应 `roo recover`',
  "server {id} hasn't confirmed the forced recovery": '服务器 {id} 尚未确认强制恢复',
  '`roo recover` was run on server {id}: the ensemble continues from {text}, which server {id2} has':
    '服务器 {id} 上运行了 `roo recover`：集群从 {text}（位于服务器 {id2}）继续运行',
  'cannot read the log for a learner; sending a snapshot': '无法为 Learner 读取日志；改为发送快照',
  'cannot save {path}, so new sessions may get predictable passwords; check the free space and permissions of dataDir':
    '无法保存 {path}，新会话的密码可能被推算出来；请检查 dataDir 的剩余空间和权限',
  '{text}; waiting up to {time} for a majority of the other servers, which can replace them':
    '{text}；最多等待 {time}，以便由其他服务器的多数派补回这些文件',
  'no majority of RooKeeper servers is serving without this one. If possible, start the others, and then this one again':
    '除此服务器外，提供服务的 RooKeeper 服务器未达多数。请尽量先启动其他服务器，再启动此服务器',
  'the other servers have all changes, so this one continues in {path}. If a disk should be mounted there, stop this server, mount the disk, and start the server again':
    '其他服务器拥有全部变更，因此此服务器在 {path} 中继续运行。如果该处本应挂载磁盘，请停止服务器，挂载后再启动',
  'cannot apply the new server.N lines: the ensemble stays as it was, and this server will retry; check the lines in the zoo.cfg of each server':
    '无法应用新的 server.N 配置行：集群保持不变，此服务器会重试；请检查各服务器 zoo.cfg 中的这些行',
  "digests differ: this server's data, or another's, is wrong. If a majority of the servers agrees, the others repair themselves; if this warning repeats, see `roo status`":
    '摘要不一致：此服务器或另一台的数据有误。如果多数服务器一致，其余的会自行修复；如果此警告反复出现，请查看 `roo status`',
  '{text} sent more requests at once than the protocol allows, so its connection was closed: upgrade it to the version of its leader':
    '{text} 一次发送的请求超过协议上限，连接已关闭：请将它升级到其 Leader 的版本',
  "{text} lacks writes that this server has, and that may have been acknowledged: they were lost while this server was offline. This server copies the leader's data, and moves its own files aside":
    '{text} 缺少此服务器持有且可能已确认的写入：它们在此服务器离线期间丢失。此服务器将复制 Leader 的数据，并将自己的文件移到别处',
  'closed the connection to {text}: {text2}; {text3}': '已关闭与{text} 的连接：{text2}；{text3}',
  'cannot rebuild the damaged log': '无法重建损坏的日志',
  "refused {count} more TLS connections that aren't in this log": '另有 {count} 个 TLS 连接被拒绝，未记入日志',
  'refused a TLS connection: {text}': '已拒绝 TLS 连接：{text}',
  'cannot reload the keytab': '无法重新加载 keytab',
  'delayed a login after many wrong passwords; if nobody is guessing them, correct the client':
    '密码多次错误，已延迟登录；如果不是有人在猜测密码，请更正客户端配置',
  'peer.secretFile=none: other servers are accepted without a shared secret':
    'peer.secretFile=none：其他服务器无需共享密钥即可接入',
  '{path} is damaged, so all servers must have the shared secret: give it to those that lack it':
    '{path} 已损坏，因此所有服务器都必须有共享密钥：请为缺少的服务器补上',
  'every user of this machine can read the shared secret: run `chmod 600 {path}`, or set defaultMode: 0400 for a Kubernetes Secret':
    '本机所有用户都能读取共享密钥：请运行 `chmod 600 {path}`，或为 Kubernetes Secret 设置 defaultMode: 0400',
  'cannot {text}; after a restart, servers could join without the shared secret until they have authenticated with it again':
    '操作失败：{text}；重启后，各服务器在再次用共享密钥认证之前，无需密钥即可加入',
  'a server thread panicked': '服务器线程崩溃',
  'this server is open to unauthorized access: {texts}. To fix that: {text}':
    '此服务器存在未授权访问风险：{texts}。解决方法：{text}',
  "cannot renew the certificates: {text}; every member has a copy of the CA's files":
    '无法续期证书：{text}；每个成员都有 CA 文件的副本',
  'cannot use the new certificates, so the old ones stay in use: {key}: {text}':
    '无法使用新证书，继续使用旧证书：{key}：{text}',
  'cannot {text}; commands such as `roo client list` need a login':
    '操作失败：{text}；`roo client list` 等命令将需要登录',
  'stopping with unanswered requests, which may or may not have taken effect':
    '停止时仍有未响应的请求，无法确定它们是否已生效',
  'cannot wake an I/O thread': '无法唤醒 I/O 线程',
  'more than {count} subtrees have limits for requests or watches, so the last ones have no effect: raise maxTenantSubtrees':
    '设有请求或 Watch 限额的子树超过 {count} 棵，超出部分不会生效：请调高 maxTenantSubtrees',
  'cannot save changes in {path}': '无法将变更保存到 {path}',
  'removed snapshots or logs that the server would normally keep, because the disk is almost full':
    '磁盘将满，已删除通常会保留的快照或日志',
  'the disk of {path} needs {text} more free space. Otherwise, this server will {text2}':
    '{path} 所在的磁盘还需要 {text} 可用空间，否则此服务器将{text2}',
  'cannot verify a snapshot, so an older one stays although the disk is almost full':
    '无法校验快照，因此即使磁盘将满，仍保留较早的快照',
  "the snapshot's digest doesn't match its data": '快照的摘要与其数据不符',
  "the log's digest doesn't match the data": '日志的摘要与数据不符',
  'removed the ephemeral nodes of unknown sessions': '已删除未知会话的临时节点',
  'cannot remove old snapshots and logs': '无法删除旧的快照和日志',
  "old logs were removed before they were saved, to keep space free on the disk: the period that they cover can't be restored. A new snapshot will continue the backup":
    '为腾出磁盘空间，旧日志未经备份就已删除：其对应时段无法恢复。备份将从新快照继续',
  'cannot check and repair the files; the server will retry': '无法检查和修复文件；服务器会重试',
  '{text}. The data in memory is intact, and the server repairs its files from that':
    '{text}。内存中的数据完好，服务器将据此修复文件',
  'cannot record the damage': '无法记录损坏情况',
  '{text} has to wait for a snapshot: {text2}; it will retry': '{text} 需要等待快照：{text2}；它会重试',
  '{text} disconnected while it received a snapshot': '{text} 在接收快照时断开了连接',
  'a snapshot has waited {time} for the log: check the disk of {path}. Requests for snapshots fail until the log has caught up':
    '快照已等待日志 {time}：请检查 {path} 所在的磁盘。日志追上之前，快照请求都会失败',
  "no snapshot was written: this server's data may be wrong until it has recovered. Use another server":
    '未写入快照：恢复完成前，此服务器的数据可能有误。请使用其他服务器',
  'there is no space for a snapshot in {path}: remove other files, or enlarge the disk. The log still holds everything, but it grows until there is a snapshot':
    '{path} 没有空间存放快照：请删除其他文件或扩容。日志中仍有全部数据，但在生成快照前会持续增长',
  "the last lines of the audit log are lost: its disk doesn't respond": '审计日志的最后几行已丢失：磁盘无响应',
  'the last lines of the audit log are lost: {text}': '审计日志的最后几行已丢失：{text}',
  "cannot write the audit log {path}: {text}; {text2}: clients can't write until this works, because audit.onFailure=refuse":
    '无法写入审计日志 {path}：{text}；{text2}：由于 audit.onFailure=refuse，解决之前客户端无法写入',
  'cannot write the audit log {path}: {text}; {text2}: lines are dropped when the queue is full':
    '无法写入审计日志 {path}：{text}；{text2}：队列满后将丢弃记录',
  'the events of earlier runs are lost: cannot {text}': '以往运行的事件已丢失，因为操作失败：{text}',
  'cannot write {path}, so a restart would lose the latest events': '无法写入 {path}，重启将丢失最近的事件',
  'the trace exporter thread panicked': '链路追踪导出线程崩溃',

  // Limits on clients
  'refused a watch': '已拒绝 Watch',
  'refused a large request': '已拒绝大请求',
  'throttled a client': '已对客户端限流',
  'closed a client that restores too many watches': '已断开恢复过多 Watch 的客户端',
  '{text}, or its share of memoryLimitBytes': '{text}，或其在 memoryLimitBytes 中的份额',
  'refused a multiRead: it exceeds multiRead.maxOps or multiRead.maxResponseBytes':
    '已拒绝 multiRead：超出 multiRead.maxOps、multiRead.maxResponseBytes',
  'refused a read: it exceeds multiRead.maxResponseBytes or keeperExtensions.maxExaminedNodes':
    '已拒绝读取：超出 multiRead.maxResponseBytes、keeperExtensions.maxExaminedNodes',
  'refused a getEphemerals: it exceeds multiRead.maxResponseBytes':
    '已拒绝 getEphemerals：超出 multiRead.maxResponseBytes',
  'refused to list the children of a node: memoryLimitBytes has no room for another list of this length; `roo ls` and `roo deleteall` read it in pages':
    '已拒绝列出某个节点的子节点：memoryLimitBytes 的余量不足；`roo ls` 和 `roo deleteall` 会分页读取',
  'refused a new session: this address has left too many sessions open for memoryLimitBytes; clients should close their sessions':
    '已拒绝新会话：此地址遗留的会话超出 memoryLimitBytes 允许的数量；客户端应关闭会话',
  "refused a watch: the client's watches exceed their share of memoryLimitBytes, or a recursive one is over 100 levels deep":
    '已拒绝 Watch：客户端的 Watch 超出了在 memoryLimitBytes 中的份额，或递归 Watch 深度超过 100 层',
  'a client may have missed changes: its position is older than the history; unless this server has just started or caught up, raise changeHistoryBytes or changeHistoryAgeMs':
    '客户端可能漏掉了变更：其位置早于保留的历史；除非此服务器刚启动或刚完成同步，否则请调高 changeHistoryBytes 或 changeHistoryAgeMs',
  'refused a four-letter word: too many are queued; send them less often': '已拒绝四字命令：排队过多；请降低发送频率',
  'closed a client: the events and replies that wait for its thread exceed their share of memoryLimitBytes, or checking their ACLs takes too long':
    '已断开客户端：积压的事件和响应超出了在 memoryLimitBytes 中的份额，或检查其 ACL 耗时过长',
  'the server is close to its open file limit; raise the limit (LimitNOFILE or ulimit -n), or set maxCnxns':
    '打开的文件数接近上限；请提高上限（LimitNOFILE 或 ulimit -n），或设置 maxCnxns',
  'this address already has {count} connections, the limit set by maxClientCnxns; look for a client that opens too many, or raise the limit':
    '此地址已有 {count} 个连接，达到 maxClientCnxns；请排查连接过多的客户端，或提高上限',
  'there are already {count} connections, the limit set by maxCnxns; `roo client list` shows who has them':
    '已有 {count} 个连接，达到 maxCnxns；可用 `roo client list` 查看来源',

  // Elections
  'no leader for {time} s: {text}': '已有 {time} 秒没有 Leader：{text}',
  'no leader for {time} s although {count} of {all} voting servers are reachable: check the logs of the others':
    '{all} 个投票成员中有 {count} 个可以连接，但已有 {time} 秒没有 Leader：请查看其他服务器的日志',
  'zoo.cfg lists other voters than this server remembers, and they may have newer data; start {servers}, or correct the list':
    'zoo.cfg 中的投票成员与此服务器记录的不同，它们可能有更新的数据；请启动{servers}，或更正列表',
  'the first start needs all {all} voting servers; start {text} (an empty server waits for all of them, because one may have the data. On Kubernetes, create the StatefulSet with podManagementPolicy: Parallel, and its headless Service with publishNotReadyAddresses: true. Only if this ensemble has never held data, a majority can start it: create a file `initialize` in their data directories, and restart them)':
    '首次启动需要全部 {all} 个投票成员，以防其中某个持有数据；请启动 {text}（在 Kubernetes 上，创建 StatefulSet 时设置 podManagementPolicy: Parallel，并为其无头 Service 设置 publishNotReadyAddresses: true。仅当集群从未有过数据时，才可由多数成员启动：在其数据目录中创建 `initialize` 文件并重启）',
  '{count} of {all} voting servers reachable, {text}; start {text2}, or check the network':
    '{all} 个投票成员中有 {count} 个可以连接，{text}；请启动 {text2}，或检查网络',
  'but an election needs {count} with intact data, or all {all}':
    '但选举需要 {count} 个数据完好的成员，或全部 {all} 个',
  '{count} are needed': '需要 {count} 个',
  '{text}. Start {servers}. {text2}': '{text}。请启动{servers}。{text2}',
  '{text}. Put the lost files back, and restart {servers}. {text2}':
    '{text}。请放回丢失的文件，然后重启{servers}。{text2}',
  'another server': '另一台服务器',

  // Files
  '{path}: truncated an unfinished record of {size} bytes at byte {at}, probably left by a crash during a write':
    '{path}：已截断偏移 {at} 处 {size} 字节的不完整记录，可能是写入时崩溃所致',
  '{path}: the newest log is empty and is ignored': '{path}：最新的日志为空，已忽略',
  'the damaged files were moved to {path}': '损坏的文件已移至 {path}',
  'the damaged files, and those after them, were moved to {path}': '损坏的文件及其后的文件已移至 {path}',
  "changes that the leader doesn't have were truncated. Usually they were never acknowledged; `roo log dump` shows them in {path}":
    '已截断 Leader 没有的变更，它们通常从未被确认；可用 `roo log dump` 查看：{path}',
  "the leader's data has replaced this server's. If anything is missing, `roo restore` brings it back from the old files in {path}":
    '此服务器的数据已被 Leader 的取代。如有缺失，可用 `roo restore` 从旧文件恢复：{path}',
  'the restored data replaces the old files, which are in {path}': '恢复的数据已取代旧文件，旧文件位于 {path}',
  'keep fewer snapshots and logs, even if a backup still needs them': '减少保留的快照和日志，即使备份仍需要它们',
  "stop when it's full, because autopurge.purgeInterval=0 keeps all files":
    '在写满时停止，因为 autopurge.purgeInterval=0 会保留所有文件',
  'too many are being sent': '正在发送的快照过多',
  'free some space or replace the disk': '请释放空间或更换磁盘',
  'make the file writable': '请将文件设为可写',

  // The process and its settings
  '{text}: the server is restarting': '{text}：服务器正在重启',
  'the data was restored': '数据已恢复',
  'disk space is available again': '磁盘已有可用空间',
  'rebuilt the damaged log up to {zxid} from the intact records of all servers':
    '已用各服务器的完好记录将损坏的日志重建至 {zxid}',
  'the {text} thread has failed': '{text} 线程出错',
  'dropped log lines, because stderr was blocked': 'stderr 阻塞，已丢弃部分日志',
  '{path}: unknown key {key}': '{path}：未知的配置项 {key}',
  '{path}: {key} has no effect: {text}': '{path}：{key} 不会生效：{text}',
  'clientPort needs no login (require one with enforce.auth.*, or set clientPortAddress=127.0.0.1)':
    'clientPort 无需登录（请用 enforce.auth.* 要求登录，或设置 clientPortAddress=127.0.0.1）',
  'clientPort has no TLS (use secureClientPort instead)': 'clientPort 没有 TLS（请改用 secureClientPort）',
  'secureClientPort needs no login (set ssl.clientAuth=need)':
    'secureClientPort 无需登录（请设置 ssl.clientAuth=need）',
  "any public CA can issue a client's certificate (set ssl.trustStore.location)":
    '任何公共 CA 都能签发客户端证书（请设置 ssl.trustStore.location）',
  'the peer port, which exposes all data, needs no certificate (set sslQuorum=true without portUnification)':
    '集群通信端口可访问全部数据，却无需证书（请设置 sslQuorum=true，且不启用 portUnification）',
  'the admin port shows sessions and paths (set admin.serverAddress=127.0.0.1)':
    '管理端口会暴露会话和路径（请设置 admin.serverAddress=127.0.0.1）',
  'ACLs have no effect (remove skipACL)': 'ACL 不生效（请删除 skipACL）',
  'four-letter words show sessions and paths (shorten 4lw.commands.whitelist)':
    '四字命令会暴露会话和路径（请精简 4lw.commands.whitelist）',
  'session passwords can be guessed (remove secretSessionPasswords)':
    '会话密码可被猜出（请删除 secretSessionPasswords）',
  'cannot record a new certificate on this host, so a restore of older data would lose it':
    '无法在本主机上记录新证书，因此恢复较旧的数据会丢失该证书',
  'the certificate of the client {text}': '客户端 {text} 的证书',
};
