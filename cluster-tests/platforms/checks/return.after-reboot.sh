# the service answers again after the reboot
eventually curl -fsS --max-time 5 http://127.0.0.1:8080/
