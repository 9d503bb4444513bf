import { Readable } from 'node:stream'
import test from 'ava'
import type { NumberedPort } from '../base/port-holder.ts'
import { describePortConflict } from './port-conflict.ts'

const CASES: readonly (readonly [string, string | undefined])[] = [
  ['time="2026-01-02T10:53:53Z" msg="listen tcp :5000: bind: address already in use"', '5000/tcp'],
  ['10:53:53 [emerg] 1#1: bind() to 0.0.0.0:443 failed (98: Address in use)', '443/tcp'],
  ['Error: listen EADDRINUSE: address already in use :::9323', '9323/tcp'],
  ['listen udp [::]:53: bind: address already in use', '53/udp'],
  ['dnsmasq: failed to create listening socket for port 53: Address in use', '53/tcp'],
  [
    "error while attempting to bind on address ('0.0.0.0', 8000): address already in use",
    '8000/tcp',
  ],
  ['httpd: bind: Address already in use', '8080/tcp'],
  ['cannot connect to 127.0.0.1:5000: connection refused', undefined],
]

test('the port is read from the log, or else from the command', async (t) => {
  const holderOf = ({ port }: NumberedPort): Promise<string> => Promise.resolve(`holder ${port}`)
  for (const [line, expected] of CASES) {
    const log = Readable.from([[{ stream: 'stderr', time: '', line }]])
    const spec = { Args: ['httpd', '-p', '127.0.0.1:8080'] }
    const text = await describePortConflict({ log, spec, exposedPorts: ['80/tcp'] }, holderOf)
    t.is(text?.split(' ')[2], expected, line)
  }
})
