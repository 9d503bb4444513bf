/** The volume commands, run on a manager (n1) and a worker (n2) for each other's volumes. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { TestSwarm } from '../harness/swarm.ts'

const NEEDS = ['root', 'mounts', 'busybox'] as const
const volumeTest = testRequiring(...NEEDS).serial
const hasPrerequisites = firstMissing(...NEEDS) === undefined

const swarm = new TestSwarm(2, 176)
const [manager, worker] = [swarm.node(0), swarm.node(1)]
const archive = join(swarm.directory, 'volume.tar')

/** Returns the path of the file `f` in a node's volume. */
async function fileIn(node: Daemon, volume: string): Promise<string> {
  return join(await skeinOk(node, 'volume', 'inspect', '--format', '{{.Mountpoint}}', volume), 'f')
}

test.before(async () => {
  if (!hasPrerequisites) return
  await swarm.start()
  await swarm.form(1)
})
test.after.always(() => hasPrerequisites && swarm[Symbol.asyncDispose]())

volumeTest("with --node, a manager uses another node's volume, and is audited", async (t) => {
  await skeinOk(worker, 'volume', 'create', 'notes')
  writeFileSync(await fileIn(worker, 'notes'), 'text')
  await skeinOk(manager, 'volume', 'backup', '--node', 'n2', '-o', archive, 'notes')
  t.is(await skeinOk(manager, 'volume', 'restore', '--node', 'n2', '-i', archive, 'twin'), 'twin')
  t.is(readFileSync(await fileIn(worker, 'twin'), 'utf8'), 'text')
  t.is(
    await skeinOk(manager, 'volume', 'inspect', '--node', 'n2', '-f', '{{.Name}}', 'twin'),
    'twin',
  )
  t.like(await skein(manager, 'volume', 'inspect', 'twin'), { code: 1 })
  t.like(await skein(manager, 'volume', 'rm', 'twin'), { code: 1 })
  t.like(await skein(manager, 'volume', 'rm', '--node', 'n2', 'missing'), { code: 1 })
  await skeinOk(manager, 'volume', 'rm', '--node', 'n2', 'twin')
  t.is(await skeinOk(worker, 'volume', 'ls', '-q'), 'notes')

  const audit = await until('the removal to be audited', async () => {
    const text = await skeinOk(manager, 'audit', '--filter', 'type=volume')
    return text.includes('twin removed') && text
  })
  t.deepEqual(audit.match(/volume \w+ \w+ \(on n2\)/g), [
    'volume notes used (on n2)',
    'volume twin changed (on n2)',
    'volume twin removed (on n2)',
  ])
})

volumeTest('a worker can name only itself with --node', async (t) => {
  await skeinOk(manager, 'volume', 'create', 'private')
  const { code, stderr } = await skein(worker, 'volume', 'rm', '--node', 'n1', 'private')
  t.is(code, 1)
  t.regex(stderr, /only a manager .* on a manager or on n1/)
  t.like(await skein(worker, 'volume', 'inspect', '--node', 'n2', 'notes'), { code: 0 })
  await skeinOk(manager, 'volume', 'rm', '--node', 'n1', 'private')
})
