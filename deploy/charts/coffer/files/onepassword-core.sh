# Downloads 1Password's core into the working directory, and waits for the pod's end. The operator checks its hash.
trap 'exit 0' TERM
until [ -f core.wasm ]; do
  timeout 300 wget -q -O sdk.zip "$SDK_URL" && unzip -p sdk.zip '*/internal/wasm/core.wasm' >partial && [ -s partial ] &&
    mv partial core.wasm && break
  echo "cannot get core.wasm from onepasswordSDK.url; retrying in 10 seconds" >&2
  sleep 10 &
  wait
done
rm -f sdk.zip
while :; do
  sleep 86400 &
  wait
done
