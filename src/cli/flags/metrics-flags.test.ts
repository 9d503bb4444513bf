import test from 'ava'
import { daemon, daemonOptions } from '../daemon.ts'
import type { DaemonOptions } from '../../setup/daemon-options.ts'
import { parseArguments } from '../parser/parse-arguments.ts'

const TLS = '--metrics-tls-cert c.pem --metrics-tls-key k.pem'

function parse(line: string, environment = {}): DaemonOptions['metricsPort'] {
  const args = parseArguments(daemon, line.split(' ').filter(Boolean))
  return daemonOptions(args, environment, { isRoot: false, isTerminal: false }).metricsPort
}

test('the metrics port is off unless it has an address', (t) => {
  t.is(parse(''), undefined)
  t.is(parse('--metrics-addr off', { SKEIN_METRICS_TOKEN_FILE: 'token' }), undefined)
  t.like(parse('', { SKEIN_METRICS_ADDR: ':9323', SKEIN_METRICS_TOKEN_FILE: 'token' }), {
    host: undefined,
    port: 9323,
    tokenFile: 'token',
  })
})

test('a loopback port does not require credentials', (t) => {
  const hosts = { '127.0.0.1': '127.0.0.1', localhost: '127.0.0.1', '[::1]': '::1' }
  for (const [text, host] of Object.entries(hosts)) {
    t.like(parse(`--metrics-addr ${text}:9323`), { host, port: 9323, isLoopback: true })
  }
})

test('any other port needs a token, client certificates or --metrics-insecure', (t) => {
  const message = /--metrics-token-file.*--metrics-tls-client-ca.*--metrics-insecure/
  for (const address of ['0.0.0.0:9323', ':9323', '[::]:9323', '198.51.100.1:9323']) {
    const flag = `--metrics-addr ${address}`
    t.throws(() => parse(flag), { message })
    t.throws(() => parse(`${flag} ${TLS}`), { message }, 'TLS alone does not authenticate clients')
    t.throws(() => parse(flag, { SKEIN_METRICS_INSECURE: 'false' }), {
      message: /allow it with SKEIN_METRICS_INSECURE$/,
    })
    const choices = [
      '--metrics-token-file t',
      `${TLS} --metrics-tls-client-ca ca.pem`,
      '--metrics-insecure',
    ]
    for (const choice of choices) t.like(parse(`${flag} ${choice}`), { isLoopback: false })
  }
})

test('a malformed metrics address is refused', (t) => {
  const addresses =
    '9323 127.0.0.1 127.0.0.1:0 127.0.0.1:65536 127.example.com:1 ::1:9323 [127.0.0.1]:1'
  for (const address of addresses.split(' ')) {
    t.throws(() => parse(`--metrics-addr ${address}`), {
      message: /must be an IP address and a port/,
    })
  }
})

test('a metrics flag that would have no effect is refused', (t) => {
  const port = '--metrics-addr 127.0.0.1:9323'
  const cases = {
    '--metrics-token-file t': /^--metrics-token-file requires --metrics-addr/,
    '--metrics-insecure': /^--metrics-insecure requires --metrics-addr/,
    [`${port} --metrics-tls-cert c`]: /requires --metrics-tls-key$/,
    [`${port} --metrics-tls-key k`]: /requires --metrics-tls-cert$/,
    [`${port} --metrics-tls-client-ca ca`]: /requires --metrics-tls-cert and --metrics-tls-key$/,
  }
  for (const [line, message] of Object.entries(cases)) t.throws(() => parse(line), { message })
})
