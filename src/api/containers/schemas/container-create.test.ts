import test from 'ava'
import type { LimitKind } from '../../../runtime/standalone-container.ts'
import { decodeContainerCreate } from './container-create.ts'
import { limitWarnings, withoutDiscardedLimits } from './container-limits.ts'

test('docker run options are converted to a task spec, or rejected with a reason', (t) => {
  const request = decodeContainerCreate(
    {
      Image: 'hello:1',
      Cmd: 'serve',
      Entrypoint: [''],
      StopTimeout: 3,
      Volumes: { '/cache': {} },
      HostConfig: {
        Binds: ['data:/data:ro', '/etc/x:/x:z,rshared'],
        Tmpfs: { '/run': 'rw,exec,size=64k,mode=755' },
        ExtraHosts: ['db:10.0.0.5', 'six=[fd00::1]'],
        SecurityOpt: [
          'no-new-privileges',
          'seccomp=unconfined',
          'label=type:spc_t',
          'label=level:s0',
        ],
        PortBindings: { '80/tcp': [{ HostPort: '8000-8010' }], '53/udp': null },
        NetworkMode: 'default',
        Memory: 64e6,
        MemorySwappiness: -1,
        RestartPolicy: { Name: 'on-failure', MaximumRetryCount: 2 },
      },
      NetworkingConfig: { EndpointsConfig: { default: { Aliases: ['web'] } } },
    },
    'c1',
  )
  const { ContainerSpec: container, Resources: resources } = request.spec
  t.deepEqual([container.Command, container.Args], [['serve'], []])
  t.is(container.StopGracePeriod, 3e9)
  t.deepEqual(container.Hosts, ['10.0.0.5\tdb', 'fd00::1\tsix'])
  t.deepEqual(container.Privileges, {
    NoNewPrivileges: true,
    Seccomp: { Mode: 'unconfined' },
    SELinuxContext: { Type: 'spc_t', Level: 's0' },
  })
  t.deepEqual(container.Mounts, [
    { Type: 'volume', Source: 'data', Target: '/data', ReadOnly: true },
    {
      Type: 'bind',
      Source: '/etc/x',
      Target: '/x',
      BindOptions: { Propagation: 'rshared', CreateMountpoint: true },
    },
    {
      Type: 'tmpfs',
      Target: '/run',
      TmpfsOptions: { Options: [['rw'], ['exec'], ['size', '65536'], ['mode', '755']] },
    },
    { Type: 'volume', Target: '/cache' },
  ])
  t.deepEqual(resources, { Limits: { MemoryBytes: 64e6 }, Reservations: {} })
  t.deepEqual(request.restart, { name: 'on-failure', attemptsMax: 2 })
  const port = { containerPort: 80, protocol: 'tcp', hostAddress: '', hostPort: 8000 }
  t.deepEqual(request.network, {
    type: 'networks',
    endpoints: [{ network: 'bridge', aliases: ['web'] }],
    ports: [
      { ...port, hostPortLast: 8010 },
      { ...port, containerPort: 53, protocol: 'udp', hostPort: 0 },
    ],
    publishesAll: false,
  })

  const errorMessage = (HostConfig: object): string =>
    t.throws(() => decodeContainerCreate({ Image: 'hello:1', HostConfig }, '')).message
  t.regex(errorMessage({ DeviceRequests: [{ Driver: 'other' }] }), /not nvidia, amd or cdi/)
  t.regex(errorMessage({ PidMode: 'other' }), /PidMode: "other" is not supported/)
  t.regex(errorMessage({ Binds: ['x:y'] }), /invalid volume specification/)
  t.regex(errorMessage({ Binds: ['a:/x'], Tmpfs: { '/x/': '' } }), /Duplicate mount point/)
  t.regex(
    errorMessage({ AutoRemove: true, RestartPolicy: { Name: 'always' } }),
    /can't create 'AutoRemove' container with restart policy/,
  )
})

test('device requests become CDI devices', (t) => {
  const DeviceRequests = [
    { Driver: '', Count: -1, DeviceIDs: null, Capabilities: [['tpu'], ['gpu']], Options: {} },
    { Driver: 'cdi', Count: 0, DeviceIDs: ['hailo.ai/npu=0'], Capabilities: null, Options: null },
  ]
  const HostConfig = { DeviceRequests, Devices: [{ PathOnHost: '/dev/dri' }] }
  const { devices = [] } = decodeContainerCreate({ Image: 'hello:1', HostConfig }, '').local
  t.deepEqual(
    devices.map(({ source }) => source),
    ['/dev/dri', 'nvidia.com/gpu=all', 'hailo.ai/npu=0'],
  )
})

test('only the requested limits that the kernel lacks cause a warning', (t) => {
  const unset = { Memory: 0, MemorySwappiness: -1, PidsLimit: 0, BlkioWeightDevice: [] }
  t.deepEqual(limitWarnings({ ...unset, OomKillDisable: false }, new Set()), [])
  const effects = (host: Record<string, number | boolean>, ...kinds: LimitKind[]): string[] =>
    limitWarnings(host, new Set(kinds)).map((warning) => warning.split('. ')[1] ?? '')
  t.deepEqual(effects({ Memory: 64e6 }), ['Limitation discarded.'])
  t.deepEqual(effects({ Memory: 64e6 }, 'memory'), ['Memory limited without swap.'])
  t.deepEqual(effects({ Memory: 64e6, MemorySwap: -1 }, 'memory'), [])
  t.deepEqual(effects({ MemorySwappiness: 0, OomKillDisable: true }, 'memory', 'swap'), [
    'Memory swappiness discarded.',
    'OomKillDisable discarded.',
  ])
})

test('limits that the kernel lacks are reported as unset', (t) => {
  const cpu = { NanoCpus: 1e9, CpusetCpus: '' }
  const host = { ...cpu, Memory: 64e6, MemorySwap: 128e6, MemorySwappiness: 0, PidsLimit: 9 }
  t.like(withoutDiscardedLimits(host, new Set(['cpuQuota'])), {
    ...cpu,
    Memory: 0,
    MemorySwap: -1,
    MemorySwappiness: null,
    PidsLimit: null,
  })
})
