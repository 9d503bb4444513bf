# Runs in the guest of devices.test.ts. $specs is the host's folder with the stand-in GPU. The major
# number 60 has no driver, so opening an allowed node fails with "No such device".
is "$(stat -fc %T /sys/fs/cgroup)" cgroup2fs
cp "$(command -v runc)" /opt/runc
echo 'SKEIN_ADD_RUNTIME=other=/opt/runc' >>/etc/default/skein
systemctl restart skein
api /swarm/init -d '{}'

# prints CONTAINER SCRIPT PATTERN
prints() { is "$(skein exec "$1" sh -c "$2" 2>&1)" "$3"; }
task() { skein ps --quiet --filter name=nvr | grep .; }

bus=/dev/bus/test
mkdir -p $bus/001 && mknod $bus/001/001 c 60 1
skein service create --detach --name nvr --network host --gpus 1 --device $bus:w hello:1
mkdir -p "$specs" /var/run/cdi
cp "/mnt/host$specs"/* "$specs" && cp "$specs/nvidia.yaml" /var/run/cdi
eventually task
nvr=$(task)
run=(skein run --detach --network none --device $bus:w)
"${run[@]}" --name plain hello:1
"${run[@]}" --name other --runtime other --gpus all hello:1
"${run[@]}" --name remapped --userns remap --gpus all hello:1
is "$(wc -l <"$specs/hooks")" 3

prints plain 'mknod /dev/copy c 1 11; true >/dev/copy' '*not permitted'
mkdir $bus/002 && mknod $bus/002/001 c 1 11 && mknod $bus/002/002 c 60 2
for container in "$nvr" plain other remapped; do
  eventually skein exec "$container" test -c $bus/002/002
  api /containers/other/update -d '{"PidsLimit": 90}'
  prints "$container" "cd $bus/002; true >001 && echo opened; true >002; true <002" \
    $'opened\n*No such device*\n*not permitted'
done
prints plain 'cd /dev; mknod next c 60 3; mknod disk b 60 2; true >next; true >disk' \
  $'*not permitted\n*not permitted'

systemctl stop skein
rm -r $bus/002
systemctl start skein
for container in "$nvr" plain other remapped; do
  eventually skein exec "$container" test ! -e $bus/002/002
done
prints plain 'true >/dev/copy' '*not permitted'
prints plain 'true >/dev/null </dev/urandom <>/dev/ptmx && echo opened' opened
for container in "$nvr" other remapped; do
  prints "$container" 'true >/dev/nvidiactl </dev/nvidia0 && cat /usr/lib/libgpu.so' library
done
is "$(task)" "$nvr"
