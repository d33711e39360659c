#!/usr/bin/env bash
# Usage: image.sh IMAGE PROGRAM NAME [ARGUMENT]
#
# Gives the node of cluster.sh an image with a program of this machine as /usr/bin/NAME, and with
# the libraries and certificate authorities that it needs.
set -euo pipefail
image=$1 program=$(realpath "$2") name=$3 argument=${4-}

dir=$(mktemp -d -p /run)
trap 'rm -r "$dir"' EXIT
cd "$dir"
install -D "$program" "root/usr/bin/$name"
for file in $(ldd "$program" 2>/dev/null | grep -o '/[^ ]*') /etc/ssl/certs/ca-certificates.crt; do
  install -D "$file" "root$file"
done
tar --create --file layer.tar --directory root .
cat >config.json <<END
{"os": "linux", "architecture": "$(dpkg --print-architecture)",
 "config": {"Env": ["PATH=/usr/bin"], "Entrypoint": ["$name"], "Cmd": ["$argument"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(openssl sha256 -r layer.tar | cut -c-64)"]}}
END
echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$image\"], \"Layers\": [\"layer.tar\"]}]" >manifest.json
tar --create manifest.json config.json layer.tar | ctr --namespace k8s.io images import - >/dev/null
