/**
 * Tests identifying TCP clients. Each client is a process with its own user, groups and root
 * directory.
 */
import { execFile } from 'node:child_process'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { createServer, type AddressInfo, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { ExecutionContext } from 'ava'
import type { LocalCallers } from '../http/callers.ts'
import { firstMissing, testUnless } from '../base/testing/needs.ts'
import { missingAddon } from '../network/netlink/testing/sandbox.ts'
import { loadNative } from '../host/addon.ts'
import { createLocalCallers } from './local-callers.ts'

const [SKEIN, ANN] = [12_001, 12_010]
type LocalCaller = Awaited<ReturnType<LocalCallers['identify']>>

/**
 * Returns a function that connects a client and identifies it. The client is busybox, which needs
 * no other files to run.
 */
async function createFixture(
  t: ExecutionContext,
): Promise<(host: string, ...wrapper: readonly string[]) => Promise<LocalCaller>> {
  const directory = await mkdtemp(join(tmpdir(), 'skein-local-'))
  const files = { passwd: join(directory, 'passwd'), group: join(directory, 'group') }
  await writeFile(files.passwd, `root:x:0:0::/:/bin/sh\nann:x:${ANN}:${ANN}::/:/bin/sh\n`)
  await writeFile(files.group, `skein:x:${SKEIN}:\n`)
  const callers = createLocalCallers(loadNative(), join(directory, 'skein.sock'), files)
  if (callers === undefined) throw new Error('no addon')
  t.teardown(() => rm(directory, { recursive: true }))
  return async (host, ...wrapper) => {
    const accepted = Promise.withResolvers<Socket>()
    const server = createServer((socket) => accepted.resolve(socket))
    await new Promise<void>((done) => server.listen(0, host, () => done()))
    const { port } = server.address() as AddressInfo
    const args = [...wrapper, '/bin/busybox', 'nc', host, String(port)]
    const caller = promisify(execFile)('env', args)
    const socket = await accepted.promise
    const identity = await callers.identify(socket)
    t.is(await callers.identify(socket), identity)
    socket.end()
    caller.child.stdin?.end()
    await caller
    server.close()
    return identity
  }
}

testUnless(missingAddon ?? firstMissing('root', 'busybox', 'ptrace'))(
  'the kernel identifies clients, and a container on the host network is treated as unknown',
  async (t) => {
    const identifyClient = await createFixture(t)
    const as = (...groups: readonly number[]): string[] => {
      const all = [ANN, ...groups].join()
      return ['setpriv', `--reuid=${ANN}`, `--regid=${ANN}`, `--groups=${all}`]
    }
    t.deepEqual(await identifyClient('127.0.0.1'), {
      user: 'root',
      access: 'change',
      isSelf: false,
    })
    t.like(await identifyClient('127.0.0.1', ...as()), { user: 'ann', access: 'none' })
    t.like(await identifyClient('127.0.0.1', ...as(SKEIN)), { user: 'ann', access: 'change' })
    if (firstMissing('ipv6') === undefined)
      t.like(await identifyClient('::1', ...as()), { user: 'ann' })

    const root = await mkdtemp(join(tmpdir(), 'skein-root-'))
    t.teardown(() => rm(root, { recursive: true }))
    await mkdir(join(root, 'bin'))
    await promisify(execFile)('cp', ['/bin/busybox', join(root, 'bin')])
    t.like(await identifyClient('127.0.0.1', 'chroot', root), { user: 'unknown', access: 'none' })
  },
)

testUnless(missingAddon)(
  'the daemon recognises itself, and treats a closed connection as unknown',
  async (t) => {
    const callers = createLocalCallers(loadNative(), '/none')
    const sockets: Socket[] = []
    const server = createServer({ allowHalfOpen: true }, (socket) => sockets.push(socket))
    await new Promise<void>((done) => server.listen(0, '127.0.0.1', () => done()))
    t.teardown(() => server.close())
    const { port } = server.address() as AddressInfo
    const connect = async (): Promise<{ client: Socket; accepted: Socket }> => {
      const { connect: open } = await import('node:net')
      const client = open(port, '127.0.0.1')
      await new Promise((done) => server.once('connection', done))
      return { client, accepted: sockets.at(-1) as Socket }
    }
    const live = await connect()
    t.true((await callers?.identify(live.accepted))?.isSelf)
    live.client.destroy()
    live.accepted.destroy()
    // The client has closed its end but we have not. The kernel reports a socket in this state as
    // owned by root.
    const closed = await connect()
    const ended = new Promise((done) => closed.accepted.resume().once('end', done))
    closed.client.destroy()
    await ended
    t.deepEqual(await callers?.identify(closed.accepted), {
      user: 'unknown',
      access: 'none',
      isSelf: false,
    })
    closed.accepted.destroy()
  },
)
