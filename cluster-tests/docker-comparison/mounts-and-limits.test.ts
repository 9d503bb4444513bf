/** Compares the mounts and limits that containers get, and the warnings and errors about them. */
import { testUnless } from '../../src/base/testing/needs.ts'
import { readCgroupInfo } from '../../src/runtime/oci/cgroup-info.ts'
import { PRINT_LIMITS } from '../harness/cgroup-limits.ts'
import { IMAGE } from '../harness/swarm.ts'
import { comparison, type Difference } from './comparison.ts'
import type { Engine } from './engine.ts'
import * as scenarios from './mount-scenarios.ts'
import { SLEEP, onHost, recordTmpfs, startService, words } from './mount-scenarios.ts'

const compare = comparison('mounts-and-limits', { swarm: true })

compare('mounts propagate between the host and a container', scenarios.propagation)
compare('a tmpfs has the requested options', scenarios.tmpfs)
compare('limits are set, and can be updated', scenarios.limits, scenarios.LIMIT_DIFFERENCES)

/** Creates and starts a container, and records the warnings or the step that failed. */
async function attempt(engine: Engine, label: string, HostConfig: object): Promise<void> {
  const request = {
    Image: IMAGE,
    Cmd: ['true'],
    HostConfig: { NetworkMode: 'none', ...HostConfig },
  }
  const created = await engine.request('POST', '/containers/create', request)
  const { Id: id, ...response } = created.body as { readonly Id?: string }
  const started = id && (await engine.request('POST', `/containers/${id}/start`))
  engine.record(label, { create: created.status, ...response, start: started })
}

compare('a shared /dev leaves the mounts of the host alone', async (engine) => {
  const count = `grep -c ' /dev/' /proc/mounts`
  const before = await onHost(engine, count)
  await engine.check('run', '--rm', '-v', '/dev:/dev:rshared', IMAGE, 'ls', '/dev/null')
  engine.record('unchanged', before === (await onHost(engine, count)))
})

compare('a service gets its propagation, tmpfs and swap', async (engine) => {
  await onHost(engine, 'mkdir -p /run/media/stick')
  const id = await startService(
    engine,
    '--limit-memory 64m --mount type=bind,src=/run/media,dst=/media,bind-propagation=rslave ' +
      '--mount type=tmpfs,dst=/t/cache,tmpfs-size=1m',
  )
  await onHost(engine, 'mount -t tmpfs stick /run/media/stick; touch /run/media/stick/file')
  engine.record('later mount', await engine.ok('exec', id, 'ls', '/media/stick'))
  engine.record('limits', await engine.ok('exec', id, 'sh', '-c', PRINT_LIMITS))
  await recordTmpfs(engine, id)
})

const MIB = 2 ** 20

const withAdvice = (skein: RegExp): Difference => ({
  reason: 'The error says what to do, and has status 400 instead of 500.',
  skein,
})
const atCreate = (skein: RegExp): Difference => ({
  reason: 'Skein refuses to create a container that could never start.',
  skein,
})

compare(
  'invalid mounts are refused',
  async (engine) => {
    await onHost(
      engine,
      `mkdir /run/private /run/slave; mount -t tmpfs --make-private none /run/private
    mount --bind --make-slave /run/lock /run/slave; mkdir /run/private/dir; ln -s private/dir /run/link`,
    )
    const mount = (fields: object): object => ({ Mounts: [{ Target: '/x', ...fields }] })
    const cases = {
      'rshared from a private mount': { Binds: ['/run/private/dir:/x:rshared'] },
      'slave through a link to a private mount': { Binds: ['/run/link:/x:slave'] },
      'shared from a slave mount': { Binds: ['/run/slave:/x:shared'] },
      'rslave from a slave mount': { Binds: ['/run/slave:/x:rslave'] },
      'rslave for a volume': { Binds: ['data:/x:rslave'] },
      'two propagation modes': { Binds: ['/run:/x:rslave,rshared'] },
      'unknown tmpfs option': { Tmpfs: { '/x': 'fast' } },
      'tmpfs with a source': mount({ Type: 'tmpfs', Source: 'a' }),
      'tmpfs with a negative size': mount({ Type: 'tmpfs', TmpfsOptions: { SizeBytes: -1 } }),
      'relative target': mount({ Type: 'tmpfs', Target: 'x' }),
      'the root as target': mount({ Type: 'volume', Target: '/' }),
      'bind without a source': mount({ Type: 'bind' }),
      'relative source': mount({ Type: 'bind', Source: 'a' }),
      'missing source': mount({ Type: 'bind', Source: '/run/missing' }),
      'volume with propagation': mount({ Type: 'volume', BindOptions: { Propagation: 'rslave' } }),
      'bind with volume options': mount({
        Type: 'bind',
        Source: '/run',
        VolumeOptions: { NoCopy: true },
      }),
      image: mount({ Type: 'image', Source: IMAGE }),
    }
    for (const [label, config] of Object.entries(cases)) await attempt(engine, label, config)
  },
  {
    'rshared from a private mount': withAdvice(
      /400.*on \/run\/private but it is not a shared mount; run/,
    ),
    'slave through a link to a private mount': withAdvice(
      /400.*on \/run\/private but .* or slave mount; run/,
    ),
    'shared from a slave mount': withAdvice(
      /400.*on \/run\/slave but it is not a shared mount; run/,
    ),
    'rslave for a volume': withAdvice(/"create":400.*rslave applies only to a bind mount/),
    'two propagation modes': {
      reason: 'An invalid request has status 400 instead of 500.',
      skein: { create: 400, message: 'invalid mode: rslave,rshared' },
    },
    'unknown tmpfs option': atCreate(/"create":400.*invalid tmpfs option/),
    'tmpfs with a negative size': atCreate(/"create":400.*must not be negative/),
    image: {
      reason:
        'Skein names an alternative. dockerd 20.10 does not know this type; Docker 28 mounts it.',
      skein: /"create":400.*COPY --from/,
    },
  },
)

compare(
  'invalid limits are refused',
  async (engine) => {
    const cases = {
      'swap below memory': { Memory: 64 * MIB, MemorySwap: 32 * MIB },
      'swap without memory': { MemorySwap: 32 * MIB },
      'unlimited swap without memory': { MemorySwap: -1 },
      'reservation above the limit': { Memory: 32 * MIB, MemoryReservation: 64 * MIB },
      'negative memory': { Memory: -5 },
      'CPUs and a period': { NanoCpus: 1e9, CpuPeriod: 50_000 },
      'CPUs and a quota': { NanoCpus: 1e9, CpuQuota: 50_000 },
      'short period': { CpuPeriod: 10 },
      'short quota': { CpuQuota: 10 },
      'missing disk': { BlkioDeviceReadBps: [{ Path: '/dev/missing', Rate: MIB }] },
    }
    for (const [label, config] of Object.entries(cases)) await attempt(engine, label, config)
    await engine.ok(...words('run -d --name app -m 64m --memory-swap 100m'), ...SLEEP)
    for (const change of [
      { Memory: 200 * MIB },
      { Memory: 64 * MIB, MemorySwap: 32 * MIB },
      { Ulimits: [{ Name: 'nofile', Soft: 64, Hard: 64 }] },
    ]) {
      await engine.checkRequest('POST', '/containers/app/update', change)
    }
    const format = '{{.HostConfig.Memory}} {{.HostConfig.MemorySwap}} {{len .HostConfig.Ulimits}}'
    await engine.check('inspect', '--format', format, 'app')
  },
  {
    'missing disk': withAdvice(/400.*\/dev\/missing: no such device/),
    'POST /containers/app/update {"Ulimits":[{"Name":"nofile","Soft":64,"Hard":64}]}': {
      reason:
        'Skein warns about a field that an update cannot change. dockerd ignores it silently.',
      skein: /"status":200.*Ulimits was not changed/,
    },
  },
)

const KERNEL_TITLE = 'cgroup v1 settings apply, and settings that the kernel lacks cause a warning'
const { limits } = readCgroupInfo()
if (limits.has('swappiness') && !limits.has('ioWeight')) {
  compare(KERNEL_TITLE, async (engine) => {
    const files = 'cd /sys/fs/cgroup/memory; cat memory.swappiness; head -1 memory.oom_control'
    for (const flags of [
      '-m 64m --memory-swappiness 7 --oom-kill-disable',
      '--memory-swappiness 0 --oom-kill-disable --blkio-weight 300 --blkio-weight-device DISK:200',
    ]) {
      const result = await engine.docker(...words(`run --rm ${flags}`), IMAGE, 'sh', '-c', files)
      engine.record(flags, result)
    }
    await engine.ok(
      ...words('create --name weighted --blkio-weight 300 --blkio-weight-device DISK:200'),
      IMAGE,
    )
    const weights = '{{.HostConfig.BlkioWeight}} {{json .HostConfig.BlkioWeightDevice}}'
    await engine.check('inspect', '--format', weights, 'weighted')
    await attempt(engine, 'swappiness out of range', { MemorySwappiness: 101 })
    await engine.ok(...words('run -d --name app -m 64m'), ...SLEEP)
    await engine.check('update', '--blkio-weight', '300', 'app')
    await engine.check('inspect', '--format', '{{.HostConfig.MemorySwap}}', 'app')
  })
} else {
  const reason = 'the saved results are from a kernel with cgroup v1 and without block I/O weights'
  testUnless({ need: 'cgroup-v1', reason })(KERNEL_TITLE, (t) => t.fail())
}
