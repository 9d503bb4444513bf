/** Tests the Dockerfile instructions that `import --change` accepts. */
import test from 'ava'
import { applyChanges } from './config-changes.ts'

const errorFor = (...changes: string[]): string => {
  try {
    return JSON.stringify(applyChanges(changes))
  } catch (error) {
    return String(error)
  }
}

test('each instruction has the same effect as in a Dockerfile', (t) => {
  t.deepEqual(
    applyChanges([
      'CMD ["/bin/app", "-v"]',
      'entrypoint exec /start "a  b"',
      'ENV MODE=edge',
      'ENV TEXT a  line of  text',
      `ENV A="two words" B='$MODE' C=x\\ y D=\${MODE}-1 E="\\$5 $MODE"`,
      'EXPOSE 80 53/UDP 8000-8002',
      'HEALTHCHECK --interval=1m30s --retries=3 CMD ["/bin/ok"]',
      'LABEL role="edge site" org.example.a=1',
      'ONBUILD RUN make "all"',
      'STOPSIGNAL SIGQUIT',
      'USER 100:100',
      'VOLUME ["/data", "/a b"]',
      'VOLUME /log /$MODE',
      'WORKDIR /srv',
      'WORKDIR app',
    ]),
    {
      Cmd: ['/bin/app', '-v'],
      Entrypoint: ['/bin/sh', '-c', 'exec /start "a  b"'],
      Env: [
        'MODE=edge',
        'TEXT=a  line of  text',
        'A=two words',
        'B=$MODE',
        'C=x y',
        'D=edge-1',
        'E=$5 edge',
      ],
      ExposedPorts: { '80/tcp': {}, '53/udp': {}, '8000/tcp': {}, '8001/tcp': {}, '8002/tcp': {} },
      Healthcheck: { Test: ['CMD', '/bin/ok'], Interval: 90e9, Retries: 3 },
      Labels: { role: 'edge site', 'org.example.a': '1' },
      OnBuild: ['RUN make "all"'],
      StopSignal: 'SIGQUIT',
      User: '100:100',
      Volumes: { '/data': {}, '/a b': {}, '/log': {}, '/edge': {} },
      WorkingDir: '/srv/app',
    },
  )
  t.deepEqual(applyChanges(['HEALTHCHECK CMD curl -f localhost']), {
    Healthcheck: { Test: ['CMD-SHELL', 'curl -f localhost'] },
  })
  t.deepEqual(applyChanges(['HEALTHCHECK none']), { Healthcheck: { Test: ['NONE'] } })
})

test('changes may contain comments, CRLF and line continuations', (t) => {
  const text = '# defaults\r\n\r\n  Env  A=1 \\\r\n  B=2  \r\nCMD []\r\n'
  t.deepEqual(applyChanges([text, 'ENV A=3']), { Env: ['A=3', 'B=2'], Cmd: [] })
  t.deepEqual(applyChanges([]), {})
})

test('the error for an invalid instruction describes the expected syntax', (t) => {
  t.regex(
    errorFor('RUN make'),
    /change RUN: unsupported instruction; use one of CMD, ENTRYPOINT, ENV, .*WORKDIR/,
  )
  t.regex(errorFor('CMD'), /change CMD: requires a value/)
  t.regex(errorFor('ENV A'), /change ENV A: expected NAME=VALUE/)
  t.regex(errorFor('ENV A="x'), /change A="x: unterminated quote/)
  for (const port of ['0', '70000', '9-8', 'http', '80/icmp']) {
    t.regex(errorFor(`EXPOSE ${port}`), /expected a port such as 80, 53\/udp or 8000-8010/, port)
  }
  t.regex(errorFor('HEALTHCHECK curl'), /expected `CMD COMMAND` or `NONE`/)
  t.regex(errorFor('HEALTHCHECK --interval=often CMD x'), /--interval=often: valid options are/)
  t.regex(errorFor('HEALTHCHECK --user=1 CMD x'), /--user=1: valid options are --interval/)
})
