# RUN steps are confined by AppArmor
mkdir confined
printf 'FROM hello:1\nRUN cat /proc/self/attr/current\n' >confined/Dockerfile
is "$(skein build confined)" '*docker-default (enforce)*'
