{{- $keys := dict }}
{{- range regexFindAll `(?m)^[^#=\n]+=` (include "rookeeper.config" .) -1 }}
{{- if hasKey $keys . }}
{{- fail (printf "config.%s: the chart sets this key from its other values; see `helm show values`" (trimSuffix "=" .)) }}
{{- end }}
{{- $_ := set $keys . true }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "rookeeper.name" . }}
  labels:
    {{- include "rookeeper.labels" . | nindent 4 }}
data:
  zoo.cfg: |
    {{- include "rookeeper.config" . | nindent 4 }}
  {{- if .Values.tls.secret }}
  # For probes and other commands in a pod. The certificate doesn't name localhost.
  client.cfg: |
    server=localhost:2281
    ca={{ include "rookeeper.ca" . }}
    cert=/etc/roo/tls/tls.crt
    zookeeper.ssl.hostnameVerification=false
  {{- end }}
