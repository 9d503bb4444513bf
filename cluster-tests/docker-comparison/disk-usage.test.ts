/** Compares the sizes in `ps`, `inspect`, `system df` and `prune`, on a node outside a swarm. */
import { IMAGE } from '../harness/swarm.ts'
import { comparison } from './comparison.ts'
import type { Engine } from './engine.ts'

const compare = comparison('disk-usage')

interface DiskUsage {
  readonly LayersSize: number
  readonly Images: readonly Record<'RepoTags' | 'Size' | 'SharedSize' | 'Containers', unknown>[]
  readonly Containers: readonly { Names: string[]; SizeRw?: number; SizeRootFs: number }[]
  readonly Volumes: readonly { Name: string; UsageData: unknown }[]
}

/** Writes 3,000 bytes under two names, a link of 9 bytes and 500 bytes to a volume. */
const WRITE_FILES =
  'mkdir -p /a/b; head -c 3000 /dev/zero >/a/b/f; ln /a/b/f /a/g; ln -s /bin/true /a/l; ' +
  'head -c 500 /dev/zero >/data/f'

function run(engine: Engine, name: string, ...args: readonly string[]): Promise<string> {
  return engine.ok('run', '--network', 'none', '--name', name, ...args)
}

compare('containers, images and volumes are measured, and pruning frees them', async (engine) => {
  // The size of the demo image depends on this machine's busybox, so it is subtracted.
  const baseBytes = Number(await engine.ok('inspect', '--format', '{{.Size}}', IMAGE))
  const relative = (bytes: unknown): unknown =>
    Number(bytes) >= baseBytes ? `base + ${Number(bytes) - baseBytes}` : bytes
  await run(engine, 'writer', '-v', 'data:/data', IMAGE, 'sh', '-c', WRITE_FILES)
  await run(engine, 'small', IMAGE, 'sh', '-c', 'head -c 700 /dev/zero >/f; ln -s f /l')
  await engine.ok('commit', 'small', 'child:1')
  await run(engine, 'idle', '--detach', 'child:1', 'sleep', '600')
  await engine.ok('volume', 'create', 'empty')
  const counts =
    '{{.Containers}} {{.ContainersRunning}} {{.ContainersPaused}} {{.ContainersStopped}}'
  await engine.check('info', '--format', counts)
  await engine.ok('pause', 'idle')
  await engine.check('info', '--format', counts)
  await engine.ok('unpause', 'idle')

  await engine.check('inspect', '--size', '--format', '{{.SizeRw}}', 'writer', 'idle')
  const { body: listed } = await engine.request('GET', '/containers/json?all=1&size=1')
  const usage = (await engine.request('GET', '/system/df')).body as DiskUsage
  const lists = { ps: listed as DiskUsage['Containers'], df: usage.Containers }
  for (const [command, containers] of Object.entries(lists)) {
    for (const { Names, SizeRw = 0, SizeRootFs } of containers)
      engine.record(`${command} ${Names[0]}`, [SizeRw, relative(SizeRootFs)])
  }
  engine.record('df layers', relative(usage.LayersSize))
  for (const { RepoTags, Size, SharedSize, Containers } of usage.Images)
    engine.record(`df ${String(RepoTags)}`, [relative(Size), relative(SharedSize), Containers])
  for (const { Name, UsageData } of usage.Volumes) engine.record(`df ${Name}`, UsageData)
  for (const filter of ['ancestor=child:1', `ancestor=${IMAGE}`])
    await engine.check('ps', '--all', '--filter', filter, '--format', '{{.Names}}')
  for (const filter of ['before=child:1', `since=${IMAGE}`, 'since=none:1'])
    await engine.check('images', '--filter', filter, '--format', '{{.Repository}}')

  await engine.ok('tag', IMAGE, 'child:1')
  await engine.check('ps', '--format', '{{.Names}} {{.Image}}')
  await engine.check('container', 'prune', '--force')
  const { body: volumes } = await engine.request('POST', '/volumes/prune')
  engine.record('volume prune', (volumes as { SpaceReclaimed: number }).SpaceReclaimed)
  await engine.check('image', 'prune', '--force')
  await engine.ok('rm', '--force', 'idle')
  const { body: images } = await engine.request('POST', '/images/prune')
  engine.record('image prune', (images as { SpaceReclaimed: number }).SpaceReclaimed)
  await engine.check('system', 'prune', '--force')
  engine.record('system prune --all', (await engine.docker('system', 'prune', '-af')).code)
  await engine.check('images', '--quiet')
})
