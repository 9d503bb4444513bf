# the job got only its own signal, before the network stopped, and runs again
eventually awk 'END { exit NR < 3 }' /srv/shutdown/log
is "$(xargs </srv/shutdown/log)" 'start INT start'
stopped=$(journalctl --boot -1 --output cat _PID=1 | grep -oE '^Stopped (target )?(skein(-tasks)?\.service|network\.target)')
is "$(tail -3 <<<"$stopped" | xargs)" 'Stopped skein.service Stopped skein-tasks.service Stopped target network.target'
