# Runs in a Debian guest, and starts each script that the host puts into the shared folder. This works whatever a test
# does to the guest's network.
cd /mnt/share/jobs || exit
# Reading from a silent pipe pauses without starting a process, which is slow in a guest.
exec 3<> <(:)
while :; do
  for job in *.new; do
    [ -e "$job" ] || continue
    job=$PWD/${job%.new}
    mv "$job.new" "$job.sh"
    (cd /root && bash "$job.sh" >"$job.output" 2>&1 3<&-; echo $? >"$job.status") &
  done
  read -r -t 0.2 -u 3
done
