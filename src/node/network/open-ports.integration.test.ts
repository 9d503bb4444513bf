/** Tests listing open ports, both through netlink and through `/proc`. */
import { spawn } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { createServer, type AddressInfo } from 'node:net'
import test from 'ava'
import { until } from '../../base/testing/until.ts'
import { findMissingPorts } from '../../agent/health/listening.ts'
import type { ListenCondition, ServedPort } from '../../runtime/health/readiness.ts'
import { missingAddon, kernelTest } from '../../network/netlink/testing/sandbox.ts'
import { firstMissing, testUnless } from '../../base/testing/needs.ts'
import { loadNative } from '../../host/addon.ts'
import { openPortReader } from './open-ports.ts'

/** A PID above the kernel's maximum. */
const NO_PID = 2 ** 22 + 1

function condition(...requested: readonly string[]): ListenCondition {
  const ports = requested.map((text): ServedPort => {
    const [port, protocol] = text.split('/')
    return { protocol: protocol === 'udp' ? 'udp' : 'tcp', port: Number(port) }
  })
  return { ports, enough: 'all' }
}

function formatPorts(ports: readonly ServedPort[]): string[] {
  return ports.map(({ protocol, port }) => `${port}/${protocol}`)
}

test('there is no port reader without the addon', (t) => {
  t.deepEqual(openPortReader({ type: 'absent', reason: 'test' }), {})
})

testUnless(missingAddon ?? firstMissing('ipv6'))(
  'both methods distinguish listeners from connections in both address families',
  async (t) => {
    const { openPorts } = openPortReader(loadNative())
    const listen = async (host: string): Promise<number> => {
      const server = createServer((client) => client.resume())
      await new Promise<void>((resolve) => server.listen(0, host, () => resolve()))
      t.teardown(() => server.close())
      return (server.address() as AddressInfo).port
    }
    const bind = async (type: 'udp4' | 'udp6', isConnected: boolean): Promise<number> => {
      const socket = createSocket(type)
      await new Promise<void>((resolve) => socket.bind(0, () => resolve()))
      t.teardown(() => socket.close())
      const { port } = socket.address()
      const peer = type === 'udp4' ? '127.0.0.1' : '::1'
      if (isConnected) await new Promise<void>((resolve) => socket.connect(9, peer, resolve))
      return port
    }
    const all = await Promise.all([listen('0.0.0.0'), listen('::')])
    const loopback = await Promise.all(['127.0.0.1', '::1', '::ffff:127.0.0.1'].map(listen))
    const datagrams = await Promise.all([bind('udp4', false), bind('udp6', false)])
    const connected = await Promise.all([bind('udp4', true), bind('udp6', true)])
    const requested = condition(
      ...[...all, ...loopback].map((port) => `${port}/tcp`),
      ...[...datagrams, ...connected].map((port) => `${port}/udp`),
    )
    for (const reader of [openPorts, undefined]) {
      const query = { pid: process.pid, condition: requested, viaLoopback: true }
      const busy = connected.map((port) => `${port}/udp`)
      t.deepEqual(formatPorts(await findMissingPorts(query, reader)), busy)
      t.deepEqual(formatPorts(await findMissingPorts({ ...query, viaLoopback: false }, reader)), [
        ...loopback.map((port) => `${port}/tcp`),
        ...busy,
      ])
    }
    t.is(await openPorts?.(NO_PID, 'tcp'), undefined, 'no such process')
  },
)

kernelTest('ports are read from the process’s own namespace', async (t, { native, netns, run }) => {
  const { openPorts } = openPortReader({ type: 'loaded', native })
  run('ip link set lo up')
  const args = [`--net=${netns}`, 'busybox', 'httpd', '-f', '-p', '0.0.0.0:8079']
  const child = spawn('nsenter', args, { stdio: 'ignore' })
  t.teardown(() => child.kill('SIGKILL'))
  const query = { pid: child.pid ?? 0, condition: condition('8079/tcp'), viaLoopback: false }
  await until(
    'the server is listening',
    async () => (await findMissingPorts(query, openPorts)).length === 0,
  )
  t.deepEqual(await openPorts?.(query.pid, 'tcp'), [{ port: 8_079, isLoopback: false }])
  t.deepEqual(await openPorts?.(query.pid, 'udp'), [])
  t.deepEqual(formatPorts(await findMissingPorts({ ...query, pid: process.pid }, openPorts)), [
    '8079/tcp',
  ])
})
