/** Volumes with real containers, by the docker CLI: on a directory of the host, through kills and power cuts. */
import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { mountsIn } from '../../src/volumes/volume-mount.ts'
import { needing } from '../../src/base/testing/needs.ts'
import { api, run, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const volumeTest = needing('docker', 'root', 'mounts').serial
const HOST_SOCKET = '/var/run/docker.sock'

volumeTest(
  'a volume on a disk is mounted for its containers, whatever happens to the daemon',
  async (t) => {
    await using swarm = new TestSwarm(1, 83)
    const [node] = [swarm.node(0)]
    await swarm.start()
    const on = async (...words: readonly string[]): Promise<string> => {
      const { code, stdout, stderr } = await docker(node, ...words)
      t.is(code, 0, `docker ${words.join(' ')}\n${stdout}${stderr}`)
      return stdout.trim()
    }
    const disk = join(swarm.directory, 'disk')
    mkdirSync(disk)
    writeFileSync(join(disk, 'file'), 'kept')
    // Before there is a swarm.
    await on(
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
    const place = await on('volume', 'inspect', '--format', '{{.Mountpoint}}', 'site')
    await skeinOk(node, 'swarm', 'init')
    await swarm.loadImage()
    const create = ['service', 'create', '--name', 'web', '--detach', '--mount']
    await on(
      ...create,
      'src=site,dst=/site',
      IMAGE,
      'sh',
      '-c',
      'echo x >>/site/starts; sleep 1000',
    )
    await swarm.untilRunning(node, 1)
    t.is(readFileSync(join(place, 'file'), 'utf8'), 'kept')
    t.regex(
      (await docker(node, 'volume', 'rm', 'site')).stderr,
      /remove site: volume is in use - \[\w{25}\]/,
    )

    await swarm.cutPower(node)
    await run('umount', [place])
    await node.start()
    await until('the container to be back', () => {
      return Promise.resolve(readFileSync(join(disk, 'starts'), 'utf8') === 'x\nx\n')
    })
    t.deepEqual(await mountsIn(place), [place])
    await swarm.untilRunning(node, 1)
    await on('service', 'rm', 'web')
    await until('the volume to be unused', async () => (await mountsIn(place)).length === 0)
    await until(
      'the volume to go',
      async () => (await docker(node, 'volume', 'rm', 'site')).code === 0,
    )
    t.is(readFileSync(join(disk, 'file'), 'utf8'), 'kept')
  },
)

/** Kills the daemon while a backup of the volume `db`, at `place`, has paused the task `db.1`. */
async function killDuringBackup(node: Daemon, place: string): Promise<void> {
  for (let index = 0; index < 300; index += 1) writeFileSync(join(place, `file-${index}`), 'x')
  const backUp = async (): Promise<void> => {
    while (node.running) await skein(node, 'volume', 'backup', '--output', '/dev/null', 'db')
  }
  const backups = backUp()
  await until('a backup to pause the container', async () => {
    const found = await api(node.socket, 'GET', '/containers/db.1/json')
    return (found as { State: { Paused: boolean } }).State.Paused
  })
  await node.kill()
  await backups
}

volumeTest('a volume is saved as it is at one moment, and comes back', async (t) => {
  await using swarm = new TestSwarm(1, 83)
  const [node] = [swarm.node(0)]
  await swarm.start()
  await skeinOk(node, 'swarm', 'init')
  await swarm.loadImage()
  // Both files always say the same, but for the moment in between.
  const write = (name: string): string => `echo $i >/data/new; mv /data/new /data/${name}`
  const script = `i=0; while :; do i=$((i+1)); ${write('one')}; ${write('two')}; done`
  const create = ['service', 'create', '--detach', '--name', 'db', '--mount', 'src=db,dst=/data']
  await skeinOk(node, ...create, IMAGE, 'sh', '-c', script)
  await swarm.untilRunning(node, 1)
  const file = join(swarm.directory, 'db.tar')
  await skeinOk(node, 'volume', 'backup', '--output', file, 'db')
  t.regex((await skein(node, 'volume', 'restore', '--input', file, 'db')).stderr, /is in use/)
  const place = await skeinOk(node, 'volume', 'inspect', '--format', '{{.Mountpoint}}', 'db')
  const count = (): number => Number(readFileSync(join(place.trim(), 'one'), 'utf8'))
  const before = count()
  await until('the container to go on', () => Promise.resolve(count() > before))
  await killDuringBackup(node, place.trim())
  await node.start()
  const atRestart = count()
  await until('the container to resume', () => Promise.resolve(count() > atRestart))
  await run('gzip', [file])
  await skeinOk(node, 'volume', 'restore', '--input', `${file}.gz`, 'copy')
  const copy = join(place.trim(), '../copy')
  const [one, two] = ['one', 'two'].map((name) => Number(readFileSync(join(copy, name), 'utf8')))
  t.true(Number(one) > 0 && Number(one) - Number(two) <= 1, `${one} and ${two}`)
  await skeinOk(node, 'service', 'rm', 'db')
  await until('the volume to be free', async () => {
    return (await skein(node, 'volume', 'restore', '--input', `${file}.gz`, 'db')).code === 0
  })
  t.is(count(), Number(one))
})

volumeTest(
  'a program in a container finds this node by Docker’s socket, as root alone',
  async (t) => {
    await using swarm = new TestSwarm(1, 83)
    const [node] = [swarm.node(0)]
    await swarm.start()
    await skeinOk(node, 'swarm', 'init')
    await swarm.loadImage()
    const program = (await run('sh', ['-c', 'command -v docker'])).stdout.trim()
    // Docker's own build is static; Debian's needs the C library.
    const libraries = (await run('ldd', [program])).stdout.match(/\/\S+/g) ?? []
    const create = async (name: string, ...more: readonly string[]): Promise<void> => {
      const mounts = [
        `src=${HOST_SOCKET},dst=${HOST_SOCKET}`,
        `src=${program},dst=/docker,ro`,
        ...libraries.map((path) => `src=${path},dst=${path},ro`),
      ]
      const words = mounts.flatMap((mount) => ['--mount', `type=bind,${mount}`])
      const script = '/docker node ls; sleep 1000'
      const all = ['--name', name, '--detach', ...words, ...more, IMAGE, 'sh', '-c', script]
      const { code, stderr } = await docker(node, 'service', 'create', ...all)
      t.is(code, 0, stderr)
    }
    await create('manage')
    const [task] = await swarm.untilRunning(node, 1)
    const inside = `/proc/${task?.Status.ContainerStatus?.PID}/root${HOST_SOCKET}`
    const isOurs = !existsSync(HOST_SOCKET)
    t.is(statSync(inside).ino, statSync(isOurs ? node.socket : HOST_SOCKET).ino)
    if (!isOurs) return
    const logOf = async (service: string): Promise<string> => {
      return until(`words of ${service}`, async () => {
        const { stdout, stderr } = await docker(node, 'service', 'logs', service)
        return stdout + stderr || undefined
      })
    }
    t.regex(await logOf('manage'), /n1 +Ready +Active +Leader/)
    await create('stranger', '--user', '1000:1000')
    t.regex(await logOf('stranger'), /permission denied|may not use this node/)
  },
)
