/**
 * Tests volumes with real containers and the docker CLI, including bind-backed volumes, daemon
 * kills and power cuts.
 */
import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { mountsIn } from '../../src/volumes/volume-mount.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { api, run, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const volumeTest = testRequiring('docker', 'root', 'mounts').serial
const HOST_SOCKET = '/var/run/docker.sock'

volumeTest(
  'a bind-backed volume is mounted while it is in use, even after a power cut',
  async (t) => {
    await using swarm = new TestSwarm(1, 83)
    const [node] = [swarm.node(0)]
    await swarm.start()
    const dockerOk = async (...args: readonly string[]): Promise<string> => {
      const { code, stdout, stderr } = await docker(node, ...args)
      t.is(code, 0, `docker ${args.join(' ')}\n${stdout}${stderr}`)
      return stdout.trim()
    }
    const disk = join(swarm.directory, 'disk')
    mkdirSync(disk)
    writeFileSync(join(disk, 'file'), 'kept')
    // Create the volume before the swarm exists.
    await dockerOk(
      'volume',
      'create',
      '--opt',
      'type=none',
      '--opt',
      'o=bind',
      '--opt',
      `device=${disk}`,
      'site',
    )
    const mountpoint = await dockerOk('volume', 'inspect', '--format', '{{.Mountpoint}}', 'site')
    await skeinOk(node, 'swarm', 'init')
    await swarm.loadImage()
    const create = ['service', 'create', '--name', 'web', '--detach', '--mount']
    await dockerOk(
      ...create,
      'src=site,dst=/site',
      IMAGE,
      'sh',
      '-c',
      'echo x >>/site/starts; sleep 1000',
    )
    await swarm.untilRunning(node, 1)
    t.is(readFileSync(join(mountpoint, 'file'), 'utf8'), 'kept')
    t.regex(
      (await docker(node, 'volume', 'rm', 'site')).stderr,
      /remove site: volume is in use - \[\w{25}\]/,
    )

    await swarm.cutPower(node)
    await run('umount', [mountpoint])
    await node.start()
    await until('the container to restart', () => {
      return Promise.resolve(readFileSync(join(disk, 'starts'), 'utf8') === 'x\nx\n')
    })
    t.deepEqual(await mountsIn(mountpoint), [mountpoint])
    await swarm.untilRunning(node, 1)
    await dockerOk('service', 'rm', 'web')
    await until('the volume to be unused', async () => (await mountsIn(mountpoint)).length === 0)
    await until(
      'the volume to be removed',
      async () => (await docker(node, 'volume', 'rm', 'site')).code === 0,
    )
    t.is(readFileSync(join(disk, 'file'), 'utf8'), 'kept')
  },
)

/**
 * Kills the daemon at a moment when a backup of the volume `db` (at `mountpoint`) has paused the
 * task `db.1`.
 */
async function killDuringBackup(node: Daemon, mountpoint: string): Promise<void> {
  for (let index = 0; index < 300; index += 1) writeFileSync(join(mountpoint, `file-${index}`), 'x')
  const backUp = async (): Promise<void> => {
    while (node.running) await skein(node, 'volume', 'backup', '--output', '/dev/null', 'db')
  }
  const backups = backUp()
  await until('a backup to pause the container', async () => {
    const inspected = await api(node.socket, 'GET', '/containers/db.1/json')
    return (inspected as { State: { Paused: boolean } }).State.Paused
  })
  await node.kill()
  await backups
}

volumeTest('a volume backup is a consistent snapshot and can be restored', async (t) => {
  await using swarm = new TestSwarm(1, 83)
  const [node] = [swarm.node(0)]
  await swarm.start()
  await skeinOk(node, 'swarm', 'init')
  await swarm.loadImage()
  // The script writes an increasing number to both files in turn, so they never differ by more than
  // one.
  const write = (name: string): string => `echo $i >/data/new; mv /data/new /data/${name}`
  const script = `i=0; while :; do i=$((i+1)); ${write('one')}; ${write('two')}; done`
  const create = ['service', 'create', '--detach', '--name', 'db', '--mount', 'src=db,dst=/data']
  await skeinOk(node, ...create, IMAGE, 'sh', '-c', script)
  await swarm.untilRunning(node, 1)
  const file = join(swarm.directory, 'db.tar')
  await skeinOk(node, 'volume', 'backup', '--output', file, 'db')
  t.regex((await skein(node, 'volume', 'restore', '--input', file, 'db')).stderr, /is in use/)
  const mountpoint = await skeinOk(node, 'volume', 'inspect', '--format', '{{.Mountpoint}}', 'db')
  const count = (): number => Number(readFileSync(join(mountpoint.trim(), 'one'), 'utf8'))
  const before = count()
  await until('the container to keep writing', () => Promise.resolve(count() > before))
  await killDuringBackup(node, mountpoint.trim())
  await node.start()
  const atRestart = count()
  await until('the container to resume', () => Promise.resolve(count() > atRestart))
  await run('gzip', [file])
  await skeinOk(node, 'volume', 'restore', '--input', `${file}.gz`, 'copy')
  const copy = join(mountpoint.trim(), '../copy')
  const [one, two] = ['one', 'two'].map((name) => Number(readFileSync(join(copy, name), 'utf8')))
  t.true(Number(one) > 0 && Number(one) - Number(two) <= 1, `${one} and ${two}`)
  await skeinOk(node, 'service', 'rm', 'db')
  await until('the volume to be free', async () => {
    return (await skein(node, 'volume', 'restore', '--input', `${file}.gz`, 'db')).code === 0
  })
  t.is(count(), Number(one))
})

volumeTest(
  'only root in a container can reach this node through the Docker socket path',
  async (t) => {
    await using swarm = new TestSwarm(1, 83)
    const [node] = [swarm.node(0)]
    await swarm.start()
    await skeinOk(node, 'swarm', 'init')
    await swarm.loadImage()
    const program = (await run('sh', ['-c', 'command -v docker'])).stdout.trim()
    // Docker's own build is static; Debian's needs the C library.
    const libraries = (await run('ldd', [program])).stdout.match(/\/\S+/g) ?? []
    const create = async (name: string, ...extraFlags: readonly string[]): Promise<void> => {
      const mounts = [
        `src=${HOST_SOCKET},dst=${HOST_SOCKET}`,
        `src=${program},dst=/docker,ro`,
        ...libraries.map((path) => `src=${path},dst=${path},ro`),
      ]
      const args = mounts.flatMap((mount) => ['--mount', `type=bind,${mount}`])
      const script = '/docker node ls; sleep 1000'
      const all = ['--name', name, '--detach', ...args, ...extraFlags, IMAGE, 'sh', '-c', script]
      const { code, stderr } = await docker(node, 'service', 'create', ...all)
      t.is(code, 0, stderr)
    }
    await create('manage')
    const [task] = await swarm.untilRunning(node, 1)
    const inside = `/proc/${task?.Status.ContainerStatus?.PID}/root${HOST_SOCKET}`
    const isOurs = !existsSync(HOST_SOCKET)
    t.is(statSync(inside).ino, statSync(isOurs ? node.socket : HOST_SOCKET).ino)
    if (!isOurs) return
    const untilLogged = async (service: string): Promise<string> => {
      return until(`output from ${service}`, async () => {
        const { stdout, stderr } = await docker(node, 'service', 'logs', service)
        return stdout + stderr || undefined
      })
    }
    t.regex(await untilLogged('manage'), /n1 +Ready +Active +Leader/)
    await create('non-root', '--user', '1000:1000')
    t.regex(await untilLogged('non-root'), /permission denied|may not use this node/)
  },
)
