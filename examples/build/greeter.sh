#!/bin/sh
# A CGI program that answers every request with one line. The build fills in the version.
greeting='Hello'
printf 'Content-Type: text/plain\r\n\r\n'
echo "$greeting from version @VERSION@ on $(uname -m)"
