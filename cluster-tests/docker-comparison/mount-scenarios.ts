/** Scenarios for mounts and limits that depend on the OCI runtime, and so run with each of them. */
import { existsSync, readdirSync } from 'node:fs'
import { until } from '../../scripts/daemon-process.ts'
import { PRINT_LIMITS } from '../harness/cgroup-limits.ts'
import { IMAGE } from '../harness/swarm.ts'
import type { Difference } from './comparison.ts'
import type { Engine } from './engine.ts'

export const SLEEP = [IMAGE, 'sleep', '600']

/** Any disk of this computer. The limits apply only to the test's containers. */
const DISK = readdirSync('/sys/block')
  .map((name) => `/dev/${name}`)
  .find((path) => existsSync(path))

/** Splits a command line at spaces, and replaces `DISK`. */
export function words(line: string): string[] {
  return line.replaceAll('DISK', DISK ?? '/dev/no-disk').split(' ')
}

/** Runs a script on the engine's machine, and returns its output. Throws if it fails. */
export async function onHost(engine: Engine, script: string): Promise<string> {
  const { code, stdout, stderr } = await engine.shell(`set -e; ${script}`)
  if (code !== 0) throw new Error(`${engine.name}: ${script}: ${stderr}`)
  return stdout
}

/** Creates a service and returns the ID of its running container. */
export async function startService(engine: Engine, flags: string): Promise<string> {
  const create = `service create -d --no-resolve-image --name app --stop-grace-period 0s ${flags}`
  await engine.ok(...words(create), ...SLEEP)
  let id = ''
  await until('the task to run', async () => {
    id = await engine.ok('ps', '-q', '--filter', 'name=app', '--filter', 'status=running')
    return id !== ''
  })
  return id
}

/** Records the options of each tmpfs below /t, without those that only some kernels add. */
export async function recordTmpfs(engine: Engine, container: string): Promise<void> {
  const table = await engine.ok('exec', container, 'grep', ' /t/', '/proc/mounts')
  for (const [, point = '', , options = ''] of table.split('\n').map((line) => line.split(' '))) {
    engine.record(point, options.replaceAll(/,(?:inode64|seclabel)/g, ''))
  }
}

export async function propagation(engine: Engine): Promise<void> {
  const modes = ['rprivate', 'slave', 'rslave', 'shared', 'rshared']
  // Each source has a submount, which only the recursive modes apply to.
  await onHost(
    engine,
    `for mode in ${modes.join(' ')}; do mkdir -p /run/m/$mode/sub
      mount -t tmpfs sub /run/m/$mode/sub; cd /run/m/$mode; mkdir in out sub/in; done`,
  )
  const binds = (names: readonly string[]): string[] =>
    names.flatMap((mode) => ['-v', `/run/m/${mode}:/m/${mode}:${mode}`])
  const admin = words('--cap-add SYS_ADMIN --security-opt apparmor=unconfined')
  await engine.ok('run', '-d', '--name', 'all', ...admin, ...binds(modes), ...SLEEP)
  await engine.ok('run', '-d', '--name', 'slaves', ...binds(modes.slice(0, 3)), ...SLEEP)
  await engine.ok('run', '-d', '--name', 'root', '-v', '/:/host', ...SLEEP)
  await engine.check('inspect', '--format', '{{(index .Mounts 0).Propagation}}', 'root')
  await onHost(
    engine,
    'for path in /run/m/*/in /run/m/*/sub/in; do mount -t tmpfs late $path; done',
  )
  await engine.ok('exec', 'all', 'sh', '-c', 'for d in /m/*/out; do mount -t tmpfs own $d; done')
  const list = (source: string, below: string): string =>
    `grep '^${source} ${below}' /proc/mounts | cut -d' ' -f2 | sort`
  for (const [name, below] of Object.entries({ all: '/m', slaves: '/m', root: '/host/run/m' })) {
    const seen = await engine.ok('exec', name, 'sh', '-c', list('late', below))
    engine.record(`later mounts of the host in "${name}"`, seen.split('\n'))
  }
  engine.record('mounts of the container on the host', await onHost(engine, list('own', '/run/m')))
  await engine.ok('rm', '-f', 'all', 'slaves', 'root')
  const left = `grep -c '^sub /run/m' /proc/mounts; grep -c '^late /run/m' /proc/mounts`
  engine.record('mounts of the host after removal', await onHost(engine, left))
}

export async function tmpfs(engine: Engine): Promise<void> {
  const flags = [
    '--tmpfs /t/default',
    '--tmpfs /t/owner:uid=1000,gid=1001,mode=750,noatime',
    '--tmpfs /t/open:exec,suid,dev,size=2m,nr_inodes=1k',
    '--tmpfs /t/last-wins:ro,rw,exec,noexec,size=1m,size=3m',
    '--tmpfs /t/read-only:ro,strictatime,nodiratime,sync',
    '--mount type=tmpfs,dst=/t/mount,tmpfs-size=1m,tmpfs-mode=700',
    '--tmpfs /half:size=50%',
    '--tmpfs /dev/shm:exec,size=1m',
  ]
  await engine.ok(...words(`run -d --name app ${flags.join(' ')}`), ...SLEEP)
  await recordTmpfs(engine, 'app')
  await engine.check('exec', 'app', 'stat', '-c', '%u:%g %a', '/t/owner', '/t/default')
  await engine.check('exec', 'app', 'grep', '-c', ' /dev/shm ', '/proc/mounts')
}

export const LIMIT_DIFFERENCES: Readonly<Record<string, Difference>> = {
  'after update --memory-swap -1': {
    reason: 'Skein removes the swap limit immediately. dockerd does so only at the next start.',
    skein: /memory=33554432 swap=max /,
  },
}

export async function limits(engine: Engine): Promise<void> {
  const print = ['sh', '-c', PRINT_LIMITS]
  for (const flags of [
    '-m 64m --memory-swap 64m --pids-limit -1',
    '-m 64m --memory-swap -1 --cpu-period 50000 --cpu-quota 25000',
    '--device-read-bps DISK:10mb --device-write-bps DISK:20mb --device-read-iops DISK:300 ' +
      '--device-write-iops DISK:400',
  ]) {
    engine.record(flags, await engine.docker(...words(`run --rm ${flags}`), IMAGE, ...print))
  }
  const flags = '-m 64m --pids-limit 50 --device-write-bps DISK:20mb'
  await engine.ok(...words(`run -d --name app ${flags}`), ...SLEEP)
  engine.record(flags, await engine.ok('exec', 'app', ...print))
  for (const change of [
    '-m 200m --memory-swap 300m --cpus 0.5',
    '-m 32m --pids-limit -1',
    '--memory-swap -1',
  ]) {
    await engine.check('update', ...words(change), 'app')
    engine.record(`after update ${change}`, await engine.ok('exec', 'app', ...print))
  }
  await engine.ok('restart', '-t', '0', 'app')
  engine.record('after a restart', await engine.ok('exec', 'app', ...print))
}
