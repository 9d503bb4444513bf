/** Tests `docker commit` and related commands with the docker CLI, on real containers. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { readXattrs, setXattr } from '../../src/host/system-calls.ts'
import { run, skeinOk, until } from '../../scripts/daemon-process.ts'
import { findFilesContaining } from '../harness/disk-search.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const PREREQUISITES = ['docker', 'root', 'busybox', 'mounts', 'overlays'] as const
const commitTest = testRequiring(...PREREQUISITES).serial

const swarm = new TestSwarm(2, 163)
const manager = swarm.node(0)

async function ok(...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await docker(manager, ...args)
  if (code !== 0) throw new Error(`docker ${args.join(' ')}: exit ${code}\n${stdout}${stderr}`)
  return stdout.trim()
}

function runScript(image: string, script: string, ...flags: readonly string[]): Promise<string> {
  return ok('run', '--network=none', ...flags, '--entrypoint=sh', image, '-c', script)
}

function startIdle(name: string, image: string, ...flags: readonly string[]): Promise<string> {
  return runScript(image, 'exec sleep 600', '--detach', '--name', name, ...flags)
}

async function inspect(reference: string, field: string): Promise<unknown> {
  return JSON.parse(await ok('inspect', '-f', `{{json .${field}}}`, reference))
}

async function hostPath(container: string, path: string): Promise<Buffer> {
  return Buffer.from(`/proc/${String(await inspect(container, 'State.Pid'))}/root${path}`)
}

/** Saves an image and lists the entries of its top layer. */
async function topLayer(image: string): Promise<string[]> {
  const directory = join(swarm.directory, `saved-${image.replace(':', '-')}`)
  mkdirSync(directory)
  await ok('save', '-o', `${directory}.tar`, image)
  await run('tar', ['-xf', `${directory}.tar`, '-C', directory])
  const manifest = readFileSync(join(directory, 'manifest.json'), 'utf8')
  const [{ Layers }] = JSON.parse(manifest) as [{ Layers: string[] }]
  const { stdout } = await run('tar', ['-tf', join(directory, Layers.at(-1) ?? '')])
  return stdout.trim().split('\n')
}

test.before(async () => {
  if (firstMissing(...PREREQUISITES) !== undefined) return
  await swarm.start()
  await swarm.form(1)
  await swarm.tolerateSlowStarts()
  await swarm.loadImage()
})

test.after.always(() => swarm[Symbol.asyncDispose]())

commitTest('a commit adds one layer with the changes, deletions and attributes', async (t) => {
  const setup = 'mkdir -p /a/old /a/kept; cd /a; echo 1 | tee old/x kept/y kept/gone mode'
  await runScript(IMAGE, setup, '--name=first')
  await ok('commit', 'first', 'app:1')
  await startIdle('second', 'app:1', '--volume=/a/volume', '--init')
  // The commit must build on the container's image, even though its name has moved.
  await ok('tag', IMAGE, 'app:1')
  const changes = [
    'cd /a; rm -r old kept/gone; mkdir old; echo 2 > old/z; chmod 4750 mode',
    'echo 3 > file; chown 5:3000000 file; ln file link; ln -s file symlink; echo 4 > volume/data',
  ]
  await ok('exec', 'second', 'sh', '-ec', changes.join('\n'))
  setXattr(await hostPath('second', '/a/file'), 'user.note', Buffer.from('kept'))
  t.regex(await ok('diff', 'second'), /^D \/a\/kept\/gone$/m)
  await ok('commit', 'second', 'app:2')
  t.is(await inspect('second', 'State.Status'), 'running')
  t.is(await ok('inspect', '-f', '{{len .RootFS.Layers}}', 'app:2'), '3')
  const entries = await topLayer('app:2')
  t.deepEqual(
    entries.filter((path) => !path.endsWith('/')),
    ['a/file', 'a/kept/.wh.gone', 'a/link', 'a/mode', 'a/old/.wh..wh..opq', 'a/old/z', 'a/symlink'],
  )
  await startIdle('third', 'app:2')
  const report = 'cd /a; echo old/* kept/* $(cat mode); stat -c "%a %u:%g %h" mode link'
  t.is(await ok('exec', 'third', 'sh', '-c', report), 'old/z kept/y 1\n4750 0:0 1\n644 5:3000000 2')
  t.is(String(readXattrs(await hostPath('third', '/a/file')).get('user.note')), 'kept')
})

commitTest("the image has the container's settings, the changes and the message", async (t) => {
  const flags = ['--env=A=1', '--label=l=1', '--workdir=/tmp', '--expose=81', '--network=none']
  await ok('create', '--name=new', ...flags, '--entrypoint=echo', IMAGE, 'hi')
  const changes = ['--change=ENV B=$A$A', '--change=USER 7']
  const id = await ok('commit', '--author=Ann', '--message=why', ...changes, 'new')
  const fields = '{{.Author}} {{.Comment}} {{.RepoTags}} {{.Config.Entrypoint}} {{.Config.Cmd}}'
  t.is(await ok('inspect', '-f', fields, id), 'Ann why [] [echo] [hi]')
  t.like(await inspect(id, 'Config'), {
    User: '7',
    WorkingDir: '/tmp',
    Labels: { l: '1' },
    ExposedPorts: { '81/tcp': {} },
  })
  t.is(await runScript(id, 'echo $A $B', '--rm'), '1 11')
  const replaced = await ok('commit', '--change=ENTRYPOINT ["date"]', 'new')
  t.is(await inspect(replaced, 'Config.Cmd'), null)
})

commitTest(
  'a commit leaves the container paused or running as it was, even if it fails',
  async (t) => {
    await startIdle('idle', IMAGE)
    await ok('pause', 'idle')
    await ok('commit', 'idle')
    t.is(await inspect('idle', 'State.Status'), 'paused')
    await ok('unpause', 'idle')
    await ok('commit', '--pause=false', 'idle')
    const before = await ok('images', '--quiet')
    await ok('exec', 'idle', 'touch', '/.wh.bin')
    t.regex((await docker(manager, 'commit', 'idle')).stderr, /rename or remove "\/\.wh\.bin"/)
    t.regex((await docker(manager, 'commit', '-c', 'RUN x', 'idle')).stderr, /unsupported instr/)
    t.regex((await docker(manager, 'commit', 'absent')).stderr, /No such container: absent/)
    t.is(await inspect('idle', 'State.Status'), 'running')
    t.is(await ok('images', '--quiet'), before)
  },
)

commitTest("a manager commits another node's task without its secrets or variables", async (t) => {
  const secret = 'correct-horse-battery-staple'
  const file = join(swarm.directory, 'secret')
  writeFileSync(file, secret)
  await ok('secret', 'create', 'db', file)
  await ok('config', 'create', 'settings', join(import.meta.dirname, 'commit.test.ts'))
  await ok(
    ...['service', 'create', '--detach', '--name=web', '--constraint=node.role==worker'],
    ...['--secret=db', '--config=settings', `--env=TOKEN=${secret}`, '--entrypoint=sleep'],
    ...[IMAGE, '600'],
  )
  await swarm.untilRunning(manager, 1)
  await ok('exec', 'web.1', 'touch', '/note')
  await ok('commit', 'web.1', 'snapshot:1')
  const entries = await topLayer('snapshot:1')
  t.deepEqual(
    entries.filter((path) => !path.endsWith('/')),
    ['note'],
  )
  t.deepEqual(await inspect('snapshot:1', 'Config.Entrypoint'), ['sleep'])
  t.deepEqual(findFilesContaining(secret, join(swarm.directory, 'saved-snapshot-1')), [])
})

commitTest("a manager can stop another node's task, but not remove it", async (t) => {
  const flags = ['--quiet', '--name=job', '--constraint=node.role==worker']
  await skeinOk(manager, 'service', 'create', ...flags, '--restart-condition=none', IMAGE)
  t.regex((await docker(manager, 'rm', '--force', 'job.1')).stderr, /managed by the service job/)
  t.regex((await docker(manager, 'stop', '--signal=NONE', 'job.1')).stderr, /no such signal/)
  await ok('stop', '-t', '0', 'job.1')
  await until('the task to end', async () => (await inspect('job.1', 'State.Running')) === false)
})

commitTest('a daemon that is killed during a commit resumes the container (long)', async (t) => {
  await startIdle('large', IMAGE)
  await ok('exec', 'large', 'sh', '-c', 'head -c 200000000 /dev/urandom > /large')
  const committing = docker(manager, 'commit', 'large', 'large:1')
  await until('the pause', async () => (await inspect('large', 'State.Status')) === 'paused')
  await manager.kill('SIGKILL')
  await manager.start()
  t.not((await committing).code, 0)
  t.is(await ok('exec', 'large', 'echo', 'awake'), 'awake')
  t.is(await ok('images', '--quiet', 'large'), '')
})
