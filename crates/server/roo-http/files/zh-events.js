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

  // Common warnings in the log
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
};
