/**
 * Tests raft-ts as its users get it. The package is built, packed and unpacked into an empty
 * folder, and the README's example runs on three processes. Dependencies come from this checkout,
 * so no registry is needed.
 */
import { execFile, spawn, type ChildProcessWithoutNullStreams } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, mkdtemp, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'
import test, { type ExecutionContext } from 'ava'

const run = promisify(execFile)
const root = join(import.meta.dirname, '../..')
/** The test compiles, packs and starts four processes, possibly on a busy machine. */
const TIMEOUT_MS = 240_000
/** A loopback address derived from the PID, so that concurrent test runs do not collide. */
const host = `127.${process.pid >> 16}.${(process.pid >> 8) & 255}.${process.pid & 255}`

/** Installs the package into an empty folder, as `npm install raft-ts-….tgz` would. */
async function install(folder: string): Promise<void> {
  const built = join(folder, 'built')
  await run(process.execPath, [join(root, 'scripts/build-package.ts'), import.meta.dirname, built])
  const { stdout } = await run('npm', ['pack', '--json', '--pack-destination', folder, built])
  const [packed] = Object.values(
    JSON.parse(stdout) as Record<string, { readonly filename: string }>,
  )
  const modules = join(folder, 'node_modules')
  await mkdir(join(modules, 'raft-ts'), { recursive: true })
  const unpack = ['-xzf', join(folder, packed?.filename ?? ''), '--strip-components=1']
  await run('tar', [...unpack, '-C', join(modules, 'raft-ts')])
  await rm(built, { recursive: true })
  for (const name of ['level', 'msgpackr', '@types', 'undici-types']) {
    await symlink(join(root, 'node_modules', name), join(modules, name))
  }
}

const folder = await mkdtemp(join(tmpdir(), 'raft-ts-'))
test.before(async (t) => {
  t.timeout(TIMEOUT_MS)
  await install(folder)
})
test.after.always(() => rm(folder, { recursive: true, force: true }))

interface Member {
  readonly process: ChildProcessWithoutNullStreams
  /** Sends a line and returns the response. */
  request(line: string): Promise<string>
}

function start(t: ExecutionContext, id: string): Member {
  const child = spawn(process.execPath, ['counter.mjs', id], { cwd: folder })
  t.teardown(() => child.kill('SIGKILL'))
  let errors = ''
  child.stderr.on('data', (chunk: Buffer) => (errors += chunk.toString()))
  const lines = createInterface({ input: child.stdout })
  return {
    process: child,
    request: async (line) => {
      const response = once(lines, 'line')
      const exited = once(child, 'exit').then(() => Promise.reject(new Error(`${id}: ${errors}`)))
      child.stdin.write(`${line}\n`)
      const [text] = (await Promise.race([response, exited])) as [string]
      return text
    },
  }
}

test.serial(
  "the README's counter example runs on three processes from the packed package",
  async (t) => {
    const readme = await readFile(join(folder, 'node_modules/raft-ts/README.md'), 'utf8')
    const program = /```js\n(.*?)```/s.exec(readme)?.[1] ?? ''
    await writeFile(join(folder, 'counter.mjs'), program.replaceAll('127.0.0.1', host))
    const [a, b, c] = ['a', 'b', 'c'].map((id) => start(t, id))
    t.is(await a?.request('1'), 'the counter is 1')
    t.is(await b?.request('10'), 'the counter is 11')
    t.is(await c?.request('100'), 'the counter is 111')
    a?.process.kill('SIGKILL')
    // The first command may have been sent to the killed leader, leaving its outcome unknown.
    while ((await b?.request('0')) !== 'the counter is 111') t.log('not yet')
    t.is(await b?.request('1000'), 'the counter is 1111')
    const restarted = start(t, 'a')
    t.is(await restarted.request('1'), 'the counter is 1112')
    for (const member of [restarted, b, c]) {
      member?.process.stdin.end()
      if (member !== undefined) t.deepEqual(await once(member.process, 'exit'), [0, null])
    }
  },
)

test.serial('the type declarations of all entry points compile', async (t) => {
  t.timeout(TIMEOUT_MS)
  const source = `import { JsonMachine, Raft, type Applied } from 'raft-ts'
import { logStoreConformance, type LogStore } from 'raft-ts/storage'
import { MemoryNetwork } from 'raft-ts/testing'
import type { Transport } from 'raft-ts/transport'
const counter = new JsonMachine({ value: 0 }, (state, add: number) => (state.value += add))
const settings = { id: 'a', listen: '127.0.0.1:0', directory: 'x', stateMachine: counter }
const raft = await Raft.start({ ...settings, join: true })
export const applied: Applied<number> = await raft.submit(counter.encode(1))
export const values = [logStoreConformance, MemoryNetwork]
export type Ports = [Transport, LogStore]
`
  await writeFile(join(folder, 'use.mts'), source)
  const compiler = [join(root, 'node_modules/typescript/bin/tsc'), '--strict', '--noEmit']
  const options = [
    '--module',
    'nodenext',
    '--target',
    'es2024',
    '--types',
    'node',
    '--skipLibCheck',
  ]
  await t.notThrowsAsync(
    run(process.execPath, [...compiler, ...options, 'use.mts'], { cwd: folder }),
  )
})
