# a service starts before the shutdown
skein service create --name returning --publish 8080:80 hello:1
eventually curl -fsS --max-time 5 http://127.0.0.1:8080/
