#!/bin/sh -e
head -c 1000 /dev/nvidia0 >/media/frame
{ grep ' /dev/shm ' /proc/mounts | tail -1; ls /dev/bus/usb/001; } >/media/index.html
exec httpd -f -p 8971 -h /media
