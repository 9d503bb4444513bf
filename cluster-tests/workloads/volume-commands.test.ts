/** The volume commands, run on a manager (n1) and a worker (n2) for each other's volumes. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import test from 'ava'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { SKEIN, run, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const NEEDS = ['root', 'mounts', 'busybox'] as const
const volumeTest = testRequiring(...NEEDS).serial
const hasPrerequisites = firstMissing(...NEEDS) === undefined

const MOVE = ['--constraint-rm', 'node.hostname==n1', '--constraint-add', 'node.hostname==n2']

const swarm = new TestSwarm(2, 176)
const [manager, worker] = [swarm.node(0), swarm.node(1)]
const archive = join(swarm.directory, 'volume.tar')

/** Returns the path of the file `f` in a node's volume. */
async function fileIn(node: Daemon, volume: string): Promise<string> {
  return join(await skeinOk(node, 'volume', 'inspect', '--format', '{{.Mountpoint}}', volume), 'f')
}

/** Backs up `data`. Returns the command's result, and the content of `f` if it saved anything. */
async function backUp(node: Daemon, ...flags: string[]) {
  rmSync(archive, { force: true })
  const result = await skein(node, 'volume', 'backup', ...flags, '-o', archive, 'data')
  const saved = existsSync(archive) && (await run('tar', ['-xOf', archive, './f'])).stdout
  return { ...result, saved }
}

async function list(...flags: string[]): Promise<string[]> {
  const format = '{{.Name}}|{{.Node}}|{{.Role}}|{{.Presence}}|{{.Users}}|{{.Size}}|{{.Copies}}'
  const text = await skeinOk(manager, 'volume', 'ls', '--all-nodes', '--format', format, ...flags)
  return text.replaceAll(/\(.* ago\)/g, '(AGE)').split('\n')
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

volumeTest('a worker that has only a copy refuses a backup, unless it is named', async (t) => {
  await swarm.loadImage()
  const flags = ['--name', 'db', '--constraint', 'node.hostname==n1', '--stop-grace-period', '0s']
  const volume = ['--label', 'skein.volumes=move', '--mount', 'src=data,dst=/data']
  await skeinOk(manager, 'service', 'create', '--detach', ...flags, ...volume, IMAGE)
  await swarm.untilRunning(manager, 1)
  writeFileSync(await fileIn(manager, 'data'), 'old')
  await skeinOk(manager, 'volume', 'copy', '--from', 'n1', '--to', 'n2', 'data')
  t.like(await backUp(manager), { saved: 'old', stderr: 'Backing up volume data from node n1\n' })
  const refused = await backUp(worker)
  t.like(refused, { code: 1, saved: false })
  t.regex(
    refused.stderr,
    /live volume is on node n1.*\nTo save a copy made .* ago on n2.*--node n2/,
  )
  const chosen = await backUp(worker, '--node', 'n2')
  t.like(chosen, { code: 0, saved: 'old' })
  t.regex(chosen.stderr, /warning: this is a copy made .* ago; the live volume is on node n1/)
})

volumeTest('after a move, backup follows the volume and restore stays local', async (t) => {
  await skeinOk(manager, 'service', 'update', '--detach', ...MOVE, 'db')
  await until('the move', async () => (await list('-f', 'service=db')).join().startsWith('data|n2'))
  await swarm.untilRunning(manager, 1)
  writeFileSync(await fileIn(worker, 'data'), 'newer')
  t.like(await backUp(manager), { saved: 'newer', stderr: 'Backing up volume data from node n2\n' })
  t.deepEqual(await list('-f', 'node=n2'), [
    'data|n2|live|present|db|5B|n1 (AGE)',
    'notes|n2|standalone|present||4B|',
  ])
  t.is(await skeinOk(manager, 'volume', 'ls', '--all-nodes', '-q'), 'data\nnotes')
  t.regex((await list('-f', 'role=leftover')).join(), /^data\|n1\|leftover\|present\|\w*\|3B\|$/)

  const { stdout, stderr } = await skein(manager, 'volume', 'restore', '-i', archive, 'data')
  t.is(stdout, 'data\n')
  t.true(stderr.includes(`skein volume restore --node n2 -i '${archive}' data\n`))
  t.is(readFileSync(await fileIn(manager, 'data'), 'utf8'), 'newer')
  writeFileSync(await fileIn(worker, 'data'), 'newest')
  const afterDrill = await backUp(manager)
  t.is(afterDrill.saved, 'newest')
  t.regex(afterDrill.stderr, /this node has another volume data/)
  await skeinOk(manager, 'volume', 'copy', '--overwrite', '--from', 'n2', '--to', 'n1', 'data')
})

volumeTest('a backup warns about abandoned data, whichever volume it saves', async (t) => {
  const flags = ['--name', 'web', '--constraint', 'node.hostname==n1', '--stop-grace-period', '0s']
  await skeinOk(
    manager,
    'service',
    'create',
    '-d',
    ...flags,
    '--mount',
    'src=site,dst=/data',
    IMAGE,
  )
  await swarm.untilRunning(manager, 2)
  await skeinOk(manager, 'service', 'update', '--detach', ...MOVE, 'web')
  await until('the move', async () => (await list('-f', 'role=abandoned')).join() !== '')
  const live = await skein(manager, 'volume', 'backup', '-o', archive, 'site')
  t.regex(live.stderr, /from node n2\nwarning: .* without its earlier data on node n1/)
  const old = await skein(manager, 'volume', 'backup', '--node', 'n1', '-o', archive, 'site')
  t.regex(old.stderr, /this is abandoned data.*\nwarning: the saved data last changed .* ago/)
})

volumeTest('when the live node fails, a backup fails and the list names the node', async (t) => {
  writeFileSync(`${await fileIn(worker, 'data')}-large`, Buffer.alloc(64 << 20, 1))
  const command = ['--host', `unix://${manager.socket}`, 'volume', 'backup', '--no-pause', 'data']
  const child = spawn(SKEIN, command, { stdio: ['ignore', 'pipe', 'ignore'] })
  const exit = once(child, 'exit')
  await once(child.stdout, 'readable')
  await worker.kill()
  writeFileSync(archive, await buffer(child.stdout))
  t.deepEqual(await exit, [1, null])
  t.like(await run('tar', ['-tf', archive]), { code: 2 })

  const failed = await backUp(manager)
  t.like(failed, { code: 1, saved: false })
  t.regex(failed.stderr, /on node n2.*\nTo save a copy made .* ago on n1, run: skein volume backup/)
  const { stdout, stderr } = await skein(manager, 'volume', 'ls', '--all-nodes')
  t.regex(stdout, /^data +n2 +live \(last known; .*\) +db +N\/A +n1 \(.* ago\)$/m)
  t.regex(stderr, /^warning: node n2 did not list its volumes: /)
})
