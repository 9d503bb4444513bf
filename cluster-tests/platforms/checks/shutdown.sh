# a job with its own stop signal starts before the shutdown
mkdir /srv/shutdown
cat >/srv/shutdown/main <<'SCRIPT'
sh -c 'trap "echo worker >>/notes/log" INT TERM; echo start >>/notes/log; sleep 9999 & wait' &
trap 'echo TERM >>/notes/log' TERM
trap 'sleep 1; echo INT >>/notes/log; exit 0' INT
while :; do sleep 9999 & wait $!; done
SCRIPT
skein service create --detach --name interrupted --mode replicated-job --stop-signal SIGINT --restart-delay 0s \
  --mount type=bind,source=/srv/shutdown,target=/notes hello:1 sh /notes/main
eventually test -s /srv/shutdown/log
systemctl restart skein
is "$(systemctl restart skein-tasks 2>&1)" '*Operation refused*'
is "$(</srv/shutdown/log)" start
