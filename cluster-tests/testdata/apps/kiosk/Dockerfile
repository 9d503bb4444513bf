FROM hello:1
ARG VERSION
ENV RELEASE=${VERSION#v}
COPY --link --chmod=755 <<'END' /start
#!/bin/sh
echo "$SITE, release $RELEASE" > index.html
exec httpd -f -p 8000
END
USER nobody
WORKDIR /page
CMD ["/start"]
