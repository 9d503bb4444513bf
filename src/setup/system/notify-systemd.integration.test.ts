/** Tests the watchdog's messages. A Debian guest tests them with systemd itself. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { silentLogger } from '../../base/log.ts'
import { firstMissing, testUnless } from '../../base/testing/needs.ts'
import { until } from '../../base/testing/until.ts'
import { loadNative } from '../../host/addon.ts'
import { takeHungMarker } from './notify-systemd.ts'

const load = loadNative()
const test = testUnless(
  load.type === 'absent' ? { need: 'addon', reason: load.reason } : firstMissing('python'),
)

/** Node has no Unix datagram sockets. This prints each message, and `silence` after a timeout. */
const RECEIVER = `
import select, socket, sys
receiver = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
receiver.bind(sys.argv[1])
while True:
    is_ready = select.select([receiver], [], [], 0.6)[0]
    print(receiver.recv(4096).decode() if is_ready else 'silence', flush=True)`

async function startWatched(t: ExecutionContext, environment: NodeJS.ProcessEnv) {
  const directory = mkdtempDisposableSync(join(tmpdir(), 'skein-watchdog-'))
  t.teardown(() => directory.remove())
  const socket = join(directory.path, 'notify')
  const receiver = spawn('/usr/bin/python3', ['-c', RECEIVER, socket])
  t.teardown(() => void receiver.kill())
  let messages = ''
  receiver.stdout.on('data', (bytes: Buffer) => (messages += bytes.toString()))
  await until(() => existsSync(socket))
  const script = join(import.meta.dirname, '../testing/watched-process.ts')
  // Without a PATH, the process finds no systemd-notify.
  const env = { ...environment, NOTIFY_SOCKET: socket, PATH: directory.path }
  const child = spawn(process.execPath, [script, directory.path], { env, stdio: 'inherit' })
  t.teardown(() => void child.kill('SIGKILL'))
  return { child, directory: directory.path, messages: () => messages }
}

test('the daemon turns the watchdog on, so that the unit does not have to', async (t) => {
  const { messages } = await startWatched(t, {})
  await until(() => messages().includes('WATCHDOG_USEC'))
  t.regex(messages(), /^WATCHDOG_USEC=180000000$/m)
})

test('the messages stop when the event loop does, and the next daemon learns of the hang', async (t) => {
  const { child, directory, messages } = await startWatched(t, { WATCHDOG_USEC: '600000' })
  await until(() => messages().includes('WATCHDOG=1\n'.repeat(5)))
  t.false(await takeHungMarker(silentLogger, directory))
  execFileSync('mkfifo', [join(directory, 'file')])
  child.kill('SIGUSR2')
  await until(() => messages().endsWith('silence\nsilence\n'))
  child.kill('SIGABRT')
  t.deepEqual(await once(child, 'exit'), [null, 'SIGABRT'])
  t.true(await takeHungMarker(silentLogger, directory))
  t.false(await takeHungMarker(silentLogger, directory))
})
