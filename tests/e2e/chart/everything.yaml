# Values that together use all templates of the chart.
fullnameOverride: keeper
image:
  digest: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
config:
  snapCount: 3000000
  leaderServes: yes
  console: off
  jute.maxbuffer: "0x400000"
  traces.ratio: 0.5
  backup:
    url: /backup
    maxUnsavedBytes: 10000000000
  4lw:
    commands.whitelist: [srvr, peer]
  clientLimit.shop: requestsPerSecond=500 for ip:10.0.0.1
envFrom:
  - secretRef: {name: storage}
extraVolumes:
  - name: backup
    persistentVolumeClaim: {claimName: backup}
extraVolumeMounts:
  - {name: backup, mountPath: /backup}
restore:
  from: /backup
  options: [--at=10m ago]
persistence:
  log: {enabled: true}
superuser: {secret: admin}
tls: {secret: certificate, caSecret: authority}
service:
  type: LoadBalancer
  annotations: {example.com/internal: "true"}
admin: {expose: true}
metrics:
  serviceMonitor: {enabled: true}
  prometheusRule: {enabled: true}
networkPolicy:
  clients:
    - podSelector: {matchLabels: {app: shop}}
  metrics:
    - namespaceSelector: {matchLabels: {team: monitoring}}
serviceAccount:
  name: backups
  annotations: {example.com/role: writer}
userId: 1000660000
affinity: {nodeAffinity: {}}
priorityClassName: high
