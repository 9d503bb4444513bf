/** A short test of exec, `docker cp` and backups against one real daemon. */
import {
  mkdirSync,
  readFileSync,
  readlinkSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { ROOT, run, skein, skeinOk } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { Mac } from '../install/mac/mac.ts'

const NEEDS = ['root', 'mounts', 'busybox'] as const
const containerTest = testRequiring(...NEEDS).serial

/** The single executable, which the daemon may be, does not exist for macOS. */
const SKEIN = join(ROOT, 'skein')

const swarm = new TestSwarm(1, 183)
const node = swarm.node(0)
const mac = new Mac(join(swarm.directory, 'mac'), { SKEIN_HOST: `unix://${node.socket}` })
const hasPrerequisites = firstMissing(...NEEDS) === undefined

function shell(script: string): Promise<string> {
  return skeinOk(node, 'exec', 'db.1', 'sh', '-c', script)
}

test.before(async () => {
  if (!hasPrerequisites) return
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const flags = ['--name', 'db', '--env', 'WORD=ahoy', '--mount', 'source=data,target=/data']
  await skeinOk(node, 'service', 'create', '--detach', ...flags, IMAGE)
  await swarm.untilRunning(node, 1)
})
test.after.always(() => hasPrerequisites && swarm[Symbol.asyncDispose]())

containerTest(
  'exec passes through the environment, stdout, stderr and the exit code',
  async (t) => {
    const script = 'printf "\\033[1m$WORD"; echo oops >&2; exit 7'
    const result = await skein(node, 'exec', 'db.1', 'sh', '-c', script)
    t.deepEqual(result, { code: 7, stdout: '\u001B[1mahoy', stderr: 'oops\n' })
  },
)

testRequiring(...NEEDS, 'docker').serial(
  'docker cp copies a directory in and out again',
  async (t) => {
    const [source, copy] = [join(swarm.directory, 'source'), join(swarm.directory, 'copy')]
    const bytes = Buffer.from(Array.from({ length: 100_000 }, (_, index) => index % 251))
    mkdirSync(source)
    writeFileSync(join(source, 'file'), bytes, { mode: 0o700 })
    t.like(await docker(node, 'cp', source, 'db.1:/copied'), { code: 0 })
    t.is(await shell('wc -c </copied/file'), '100000')
    t.like(await docker(node, 'cp', 'db.1:/copied', copy), { code: 0 })
    t.true(readFileSync(join(copy, 'file')).equals(bytes))
    t.is(statSync(join(copy, 'file')).mode & 0o777, 0o700)
  },
)

containerTest('cp works in both directions on macOS, which has no /proc', async (t) => {
  const [source, copy] = [join(mac.home, 'tree'), join(mac.home, 'copy')]
  mkdirSync(join(source, 'größe'), { recursive: true, mode: 0o750 })
  writeFileSync(join(source, 'größe/file'), 'text')
  symlinkSync('/etc/passwd', join(source, 'link'))
  // On a Mac, /tmp is such a link.
  symlinkSync('.', join(mac.home, 'here'))
  t.like(await mac.sh(`${SKEIN} cp here/tree db.1:/tree`), { code: 0, stderr: '' })
  t.is(await shell('cat /tree/größe/file; readlink /tree/link'), 'text/etc/passwd')
  await shell('ln /tree/link /tree/hard; mkfifo /tree/pipe')
  t.like(await mac.sh(`${SKEIN} cp -a db.1:/tree here/copy`), {
    code: 0,
    stderr: 'WARNING: skipped the special file pipe\n',
  })
  t.is(readFileSync(join(copy, 'größe/file'), 'utf8'), 'text')
  t.is(statSync(join(copy, 'größe')).mode & 0o777, 0o750)
  // The hard link must not have become one to the client's own /etc/passwd.
  for (const name of ['link', 'hard']) t.is(readlinkSync(join(copy, name)), '/etc/passwd')
})

containerTest('cp fails if its source cannot be archived', async (t) => {
  const result = await skein(node, 'cp', node.socket, 'db.1:/socket')
  t.like(result, { code: 1, stderr: `cannot copy ${node.socket}: it is a socket\n` })
})

containerTest('on macOS, every command loads, and those for a node ask for Linux', async (t) => {
  const script = join(import.meta.dirname, '../install/mac/load-commands.ts')
  t.like(await mac.sh(`node ${script}`), { code: 0, stderr: '' })
  for (const command of ['daemon', 'daemon --install', 'doctor']) {
    const { code, stderr } = await mac.sh(`${SKEIN} ${command}`)
    t.is(code, 1)
    t.regex(stderr, /^skein: "skein \w+" requires Linux, and this is macOS\. To /)
  }
})

containerTest('a volume is backed up while in use and restored into another volume', async (t) => {
  const archive = join(swarm.directory, 'data.tar')
  await shell('echo first >/data/row')
  await skeinOk(node, 'volume', 'backup', '--output', archive, 'data')
  t.is(
    await shell('echo second >/data/row; cat /data/row'),
    'second',
    'the container must have resumed',
  )
  await skeinOk(node, 'volume', 'create', 'restored')
  await skeinOk(node, 'volume', 'restore', '--input', archive, 'restored')
  const path = await skeinOk(node, 'volume', 'inspect', '--format', '{{.Mountpoint}}', 'restored')
  t.is(readFileSync(join(path, 'row'), 'utf8'), 'first\n')
})

containerTest('a swarm backup restores a removed service with its environment', async (t) => {
  const file = join(swarm.directory, 'swarm.backup')
  const key = await skeinOk(node, 'swarm', 'backup', '--quiet', file)
  await skeinOk(node, 'service', 'rm', 'db')
  const restore = [SKEIN, '--host', `unix://${node.socket}`, 'swarm', 'restore', file]
  t.like(await run('sh', ['-c', 'echo "$0" | "$@"', key, ...restore]), { code: 0 })
  const format = '{{json .Spec.TaskTemplate.ContainerSpec.Env}}'
  t.is(await skeinOk(node, 'service', 'inspect', '--format', format, 'db'), '["WORD=ahoy"]')
})
