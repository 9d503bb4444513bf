/**
 * Tests the addon's sockets and subscriptions against this machine's kernel: ordering, errors,
 * cancellation, buffer overruns, timeouts and leaks. Requires root and the built addon.
 */
import { execFileSync } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import { until } from '../../base/testing/until.ts'
import { decodeLink } from './rtnetlink/link-reply.ts'
import { isLinkDeletion } from './testing/replies.ts'
import { deleteLink, dumpLinks, getLink, newLink, setLink } from './rtnetlink/link.ts'
import { NetlinkMonitor } from './monitor.ts'
import { ADDON_PATH } from '../../host/program-files.ts'
import type { Native } from '../../host/addon.ts'
import { RTNLGRP } from './rtnetlink/route-layout.ts'
import { NetlinkSocket } from './socket.ts'
import { kernelTest, requireLink, openSocketIn } from './testing/sandbox.ts'

const countOpenDescriptors = (): number => readdirSync('/proc/self/fd').length

kernelTest(
  'link events arrive in order and stop when the subscription is closed',
  async (t, sandbox) => {
    await using socket = await openSocketIn(sandbox)
    const seen: string[] = []
    const lost: unknown[] = []
    const monitor = await NetlinkMonitor.open(
      sandbox.native,
      { protocol: 'route', netns: sandbox.netns, groups: [RTNLGRP.link, RTNLGRP.ipv4Route] },
      {
        onMessage: (message) => {
          if (message.type < 20) seen.push(`${isLinkDeletion(message)} ${decodeLink(message).name}`)
        },
        onLost: (error) => lost.push(error),
      },
    )
    await socket.request(newLink({ name: 'e0' }, { kind: 'bridge' }))
    await socket.request(deleteLink('e0'))
    await until('the deletion is reported', () => seen.includes('true e0'))
    t.true(seen.indexOf('false e0') < seen.indexOf('true e0'))
    monitor.close()
    const { length } = seen
    await socket.request(newLink({ name: 'e1' }, { kind: 'bridge' }))
    await sleep(20)
    t.is(seen.length, length)
    t.deepEqual(lost, [])
  },
)

kernelTest('a slow reader is notified that events were lost', async (t, sandbox) => {
  await using socket = await openSocketIn(sandbox)
  await socket.request(newLink({ name: 'e0' }, { kind: 'bridge' }))
  const raw = await sandbox.native.open(0, sandbox.netns, 4096, 0)
  const errors: number[] = []
  sandbox.native.subscribe(raw, RTNLGRP.link, (_, errno) => errors.push(errno))
  const changes = Array.from({ length: 3000 }, (_, index) =>
    setLink('e0', { mtu: 1300 + (index % 2) }),
  )
  t.deepEqual(await socket.batch(changes), [])
  await until('an overrun is reported', () => errors.some((errno) => errno !== 0))
  t.true(
    errors.every((errno) => errno === 0 || errno === 105),
    `the only error is ENOBUFS: ${errors.join()}`,
  )
  sandbox.native.close(raw)
})

kernelTest(
  'replies that overflow the buffer give ENOBUFS, but every request is executed',
  async (t, sandbox) => {
    const { native, netns } = sandbox
    const raw = await native.open(0, netns, 2048, 4 << 20)
    const small: Native = { ...native, open: () => Promise.resolve(raw) }
    await using socket = await NetlinkSocket.open(small, { protocol: 'route', netns })
    const requests = Array.from({ length: 200 }, (_, index) => ({
      ...newLink({ name: `l${index}`, up: false }, { kind: 'bridge' }),
      flags: 0x604,
    }))
    const error = await t.throwsAsync(() => socket.batch(requests))
    t.like(error, { errno: 'ENOBUFS', code: 'RESOURCE_EXHAUSTED' })
    await using other = await openSocketIn(sandbox)
    t.is(
      (await other.dump(dumpLinks())).map(decodeLink).filter((l) => l.kind === 'bridge').length,
      200,
    )
    await t.notThrowsAsync(() => socket.request(setLink('l199', { mtu: 1400 })))
  },
)

kernelTest('requests on one socket stay in order and get their own replies', async (t, sandbox) => {
  await using socket = await openSocketIn(sandbox)
  const names = Array.from({ length: 100 }, (_, index) => `l${index}`)
  const created = names.map((name) =>
    socket.request(newLink({ name, up: false }, { kind: 'bridge' })),
  )
  const read = names.map((name) => requireLink(socket, name))
  await Promise.all(created)
  t.deepEqual(
    (await Promise.all(read)).map((link) => link.name),
    names,
  )
})

/**
 * Wraps the addon so that, while `isUnresponsive.now` is set, it waits for a reply that never
 * comes.
 */
function unresponsiveNative(native: Native, isUnresponsive: { now: boolean }): Native {
  const exchange = (...[socket, request, last, ...rest]: Parameters<Native['exchange']>) =>
    native.exchange(socket, request, isUnresponsive.now ? last + 1 : last, ...rest)
  return { ...native, exchange }
}

kernelTest('closing fails the pending exchange and the queued ones', async (t, sandbox) => {
  const { native, netns } = sandbox
  const unresponsive = unresponsiveNative(native, { now: true })
  const socket = await NetlinkSocket.open(unresponsive, { protocol: 'route', netns })
  const pending = t.throwsAsync(() => socket.request(getLink('lo')))
  const queued = t.throwsAsync(() => socket.request(getLink('lo')))
  await sleep(50)
  socket.close()
  socket.close()
  t.like(await pending, { errno: 'ECANCELED', code: 'SHUTTING_DOWN' })
  t.like(await queued, { code: 'SHUTTING_DOWN' })
  t.like(await t.throwsAsync(() => socket.request(getLink('lo'))), { code: 'SHUTTING_DOWN' })
})

kernelTest(
  'an unanswered request fails with TIMED_OUT, and the socket stays usable',
  async (t, sandbox) => {
    const { native, netns } = sandbox
    const isUnresponsive = { now: true }
    const options = { protocol: 'route', netns, timeoutMs: 50 } as const
    await using socket = await NetlinkSocket.open(
      unresponsiveNative(native, isUnresponsive),
      options,
    )
    const error = await t.throwsAsync(() => socket.request(getLink('lo')))
    t.like(error, { errno: 'ETIMEDOUT', code: 'TIMED_OUT' })
    isUnresponsive.now = false
    t.is((await requireLink(socket, 'lo')).index, 1)
  },
)

kernelTest('the addon rejects invalid arguments', async (t, { native, netns }) => {
  const socket = await native.open(0, netns, 0, 0)
  const bytes = new Uint8Array(16)
  const calls: readonly (() => unknown)[] = [
    () => native.exchange({} as never, bytes, 1, 0, 10),
    () => native.exchange(socket, 'text' as never, 1, 0, 10),
    () => native.exchange(socket, new Uint16Array(8) as never, 1, 0, 10),
    () => native.close(undefined as never),
    () => native.close(Object.create(socket) as never),
    () => native.subscribe(socket, 'x' as never, null),
    () => native.readFile(null, 'a\0b'),
    () => native.readFile(null, undefined as never),
    () => (native.open as () => unknown)(),
  ]
  for (const call of calls) t.is((t.throws(call) as { errno?: number }).errno, 22)
  t.throws(() => native.subscribe(socket, 0xffff_ffff, null))
  const none = await t.throwsAsync(() => native.open(0, '/no/such/netns', 0, 0))
  t.like(none, { errno: 2 })
  const notNetns = await t.throwsAsync(() => native.open(0, '/dev/null', 0, 0))
  t.like(notNetns, { errno: 22 })
  native.close(socket)
  native.close(socket)
})

kernelTest('10,000 sockets and exchanges leak no descriptors or memory', async (t, sandbox) => {
  const { native, netns } = sandbox
  const round = async (count: number): Promise<void> => {
    for (let index = 0; index < count; index += 1) {
      await using socket = await NetlinkSocket.open(native, { protocol: 'route', netns })
      await socket.request(getLink('lo'))
    }
  }
  await round(1000)
  const [descriptors, rssBytes] = [countOpenDescriptors(), process.memoryUsage.rss()]
  await round(9000)
  await using socket = await openSocketIn(sandbox)
  for (let index = 0; index < 10_000; index += 1) await socket.request(getLink('lo'))
  t.true(
    countOpenDescriptors() <= descriptors + 4,
    `${countOpenDescriptors()} after ${descriptors}`,
  )
  const grownBytes = process.memoryUsage.rss() - rssBytes
  t.log(`grew by ${(grownBytes / 1024).toFixed(0)} KiB`)
  t.true(grownBytes < 32 << 20, `grew by ${grownBytes} bytes`)
})

kernelTest('terminating a busy worker closes its sockets and subscriptions', async (t, sandbox) => {
  const code = `
    const { workerData, parentPort } = require('node:worker_threads')
    const native = require(workerData.addon)
    const message = Buffer.alloc(32)
    message.writeUInt32LE(32, 0); message.writeUInt16LE(18, 4); message.writeUInt16LE(5, 6)
    message.writeUInt32LE(1, 8); message.writeInt32LE(1, 20)
    ;(async () => {
      const events = await native.open(0, workerData.netns, 0, 0)
      native.subscribe(events, 1, () => {})
      for (let index = 0; ; index += 1) {
        const socket = await native.open(0, workerData.netns, 0, 0)
        await native.exchange(socket, message, 1, 0, 1000)
        if (index === 5) parentPort.postMessage('busy')
      }
    })()`
  const descriptors = countOpenDescriptors()
  const addon = join(import.meta.dirname, '../../..', ADDON_PATH)
  for (let index = 0; index < 5; index += 1) {
    const worker = new Worker(code, { eval: true, workerData: { addon, netns: sandbox.netns } })
    await new Promise((resolve, reject) => worker.once('message', resolve).once('error', reject))
    t.is(await worker.terminate(), 1)
  }
  await until('the descriptors are closed', () => countOpenDescriptors() <= descriptors + 4)
})

kernelTest(
  'a process with an open socket and a subscription exits by itself',
  async (t, { netns }) => {
    const addon = join(import.meta.dirname, '../../..', ADDON_PATH)
    const code = `
    const native = require(${JSON.stringify(addon)})
    ;(async () => {
      const socket = await native.open(0, ${JSON.stringify(netns)}, 0, 0)
      native.subscribe(socket, 1, () => {})
      console.log('subscribed')
    })()`
    const out = execFileSync(process.execPath, ['-e', code], { encoding: 'utf8', timeout: 30_000 })
    t.is(out, 'subscribed\n')
  },
)
