/** Instructions of a Dockerfile as `import --change` takes them. */
import test from 'ava'
import { changedDefaults } from './config-changes.ts'

const refusal = (...changes: string[]): string => {
  try {
    return JSON.stringify(changedDefaults(changes))
  } catch (error) {
    return String(error)
  }
}

test('each instruction sets what it sets in a Dockerfile', (t) => {
  t.deepEqual(
    changedDefaults([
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
  t.deepEqual(changedDefaults(['HEALTHCHECK CMD curl -f localhost']), {
    Healthcheck: { Test: ['CMD-SHELL', 'curl -f localhost'] },
  })
  t.deepEqual(changedDefaults(['HEALTHCHECK none']), { Healthcheck: { Test: ['NONE'] } })
})

test('changes may come as a file has them', (t) => {
  const text = '# defaults\r\n\r\n  Env  A=1 \\\r\n  B=2  \r\nCMD []\r\n'
  t.deepEqual(changedDefaults([text, 'ENV A=3']), { Env: ['A=3', 'B=2'], Cmd: [] })
  t.deepEqual(changedDefaults([]), {})
})

test('what an instruction cannot mean is refused with what it takes', (t) => {
  t.regex(refusal('RUN make'), /change RUN: is none of CMD, ENTRYPOINT, ENV, .*WORKDIR/)
  t.regex(refusal('CMD'), /change CMD: needs a value/)
  t.regex(refusal('ENV A'), /change ENV A: write NAME=VALUE/)
  t.regex(refusal('ENV A="x'), /change A="x: a quote is not closed/)
  for (const port of ['0', '70000', '9-8', 'http', '80/icmp']) {
    t.regex(refusal(`EXPOSE ${port}`), /write a port as 80, 53\/udp or 8000-8010/, port)
  }
  t.regex(refusal('HEALTHCHECK curl'), /write `CMD COMMAND` or `NONE`/)
  t.regex(refusal('HEALTHCHECK --interval=often CMD x'), /--interval=often: options are/)
  t.regex(refusal('HEALTHCHECK --user=1 CMD x'), /--user=1: options are --interval/)
})
