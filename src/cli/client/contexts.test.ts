import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { testUnless } from '../../base/testing/needs.ts'
import { SOCKET_PATH_DEFAULT } from '../../base/socket-paths.ts'
import { run } from '../run.ts'
import { readContexts } from './contexts.ts'
import { writeMachines } from './machine-list.ts'

async function temporaryDirectory(t: ExecutionContext): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'skein-contexts-'))
  t.teardown(() => rm(directory, { recursive: true }))
  return directory
}

async function type(environment: Record<string, string>, line: string): Promise<string> {
  let output = ''
  const write = (text: string): void => void (output += text)
  await run(line.split(' '), {
    console: { isTerminal: false, columns: 80, write, writeError: write },
    environment,
    now: () => Date.now(),
    interruption: () => new AbortController().signal,
  })
  return output
}

test('a missing contexts file selects the local daemon, but an unreadable one is an error', async (t) => {
  const directory = await temporaryDirectory(t)
  const environment = { XDG_CONFIG_HOME: directory }
  t.is(readContexts(environment).current, 'default')
  await mkdir(join(directory, 'skein/contexts.json'), { recursive: true })
  t.throws(() => readContexts(environment), { message: /contexts\.json: cannot be read: EISDIR/ })
})

test("a context's fallbacks are its named hosts and the machines of its own swarm", async (t) => {
  const environment = { XDG_CONFIG_HOME: await temporaryDirectory(t) }
  const fallbacks = (): Promise<string> =>
    type(environment, 'context inspect --format {{.Fallbacks}} site')
  writeMachines(environment, [
    { nodeId: '1', swarmId: 'own', name: 'a', host: 'ssh://a' },
    { nodeId: '2', swarmId: 'own', name: 'b', host: 'ssh://b', daemonHost: 'ssh://b/x.sock' },
    { nodeId: '3', swarmId: 'own', name: 'c', host: 'ssh://c', isLeaving: true },
    { nodeId: '4', swarmId: 'other', name: 'd', host: 'ssh://d' },
  ])
  await type(environment, 'context create site --host ssh://a')
  t.is(await fallbacks(), '[ssh://b/x.sock]\n')
  t.regex(await type(environment, 'context ls'), /^site +ssh:\/\/a$/m)
  await type(environment, 'context update site --host ssh://a --host ssh://e,ssh://a')
  await type(environment, 'context update site --description north')
  t.is(await fallbacks(), '[ssh://e]\n')
  await type(environment, 'context update site --host ssh://unknown')
  t.is(await fallbacks(), '[]\n')
  t.is(readContexts(environment).contexts['site']?.description, 'north')
  t.regex(await type(environment, 'context update site --host ssh://a:b'), /must have the form/)
  t.regex(await type(environment, 'context update default --description x'), /cannot be changed/)
})

testUnless(
  existsSync(SOCKET_PATH_DEFAULT)
    ? { need: 'no daemon', reason: 'this machine runs one' }
    : undefined,
)('without a daemon, the error suggests a first step or a saved context', async (t) => {
  const environment = {
    XDG_CONFIG_HOME: await temporaryDirectory(t),
    XDG_DATA_HOME: '/nonexistent',
  }
  t.regex(await type(environment, 'service ls'), /run: skein machine init USER@HOST\n/)
  t.notRegex(await type(environment, '-H /nonexistent service ls'), /machine init/)
  await type(environment, 'context create site --host ssh://a')
  t.regex(await type(environment, 'service ls'), /run: skein context use site\n$/)
})
