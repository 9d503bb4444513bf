/**
 * Nothing is accepted and forgotten: each member of the bodies of Docker's API is read by the code,
 * answered with a warning, refused, or listed in `docs/reference/docker-compatibility.md` as one
 * that changes nothing. Who adds a member to the list says here which.
 */
import { readFileSync } from 'node:fs'
import test from 'ava'
import type { ZodType } from 'zod'
import { DOCKER_MEMBERS } from './testdata/docker-members.ts'
import type { Members } from './testdata/docker-members.ts'
import { send } from './testing/client.ts'
import { manager } from './testing/manager-steps.ts'
import { containerBody } from './containers/schemas/container-body.ts'
import { fileBody } from './secrets/secret-schema.ts'
import { readAsGo } from './http/go-json.ts'
import { networkBody } from './networks/network-schema.ts'
import { serviceSpec } from './services/service-schema.ts'
import { clusterSpec, initBody, joinBody, nodeSpec } from './swarm/swarm-schema.ts'
import { volumeBody } from './volumes/volume-schema.ts'

const SCHEMAS: Readonly<Record<string, ZodType>> = {
  service: serviceSpec,
  container: containerBody,
  network: networkBody,
  volume: volumeBody,
  secret: fileBody,
  config: fileBody,
  node: nodeSpec,
  swarm: clusterSpec,
  init: initBody,
  join: joinBody,
}

const TASK = 'service.TaskTemplate'
const CONTAINER = `${TASK}.ContainerSpec`
const MOUNT = `${CONTAINER}.Mounts[]`

/** Members of the body that makes a container of one node. */
function ofContainer(names: string): readonly string[] {
  return names.split(' ').map((name) => `container.${name}`)
}

function ofHost(names: string): readonly string[] {
  return names.split(' ').map((name) => `container.HostConfig.${name}`)
}

/** Members that act, by the file below `src/` that reads them. */
const READ_BY: Readonly<Record<string, readonly string[]>> = {
  'control/commands/commands.ts': [
    ...['service.Name', 'node.Name', 'node.Role', 'service.EndpointSpec.Mode'],
    ...['TargetPort', 'PublishedPort', 'PublishMode'].map(
      (it) => `service.EndpointSpec.Ports[].${it}`,
    ),
  ],
  'control/allocator/published-ports.ts': ['service.EndpointSpec.Ports[].Protocol'],
  'control/allocator/ingress.ts': ['network.Ingress'],
  'store/tables/networks.ts': ['network.Attachable'],
  'control/orchestrator/jobs.ts': ['service.Mode.ReplicatedJob'],
  'control/orchestrator/service-mode.ts': [
    ...['Replicated.Replicas', 'Global', 'GlobalJob'].map((it) => `service.Mode.${it}`),
  ],
  'control/orchestrator/rolling-update.ts': ['UpdateConfig', 'RollbackConfig'].map(
    (it) => `service.${it}`,
  ),
  'control/scheduler/filters.ts': [
    `${TASK}.Placement.MaxReplicas`,
    `${TASK}.Placement.Constraints`,
    `${TASK}.Placement.Platforms`,
    `${TASK}.Resources.Reservations.NanoCPUs`,
    `${TASK}.Resources.Reservations.MemoryBytes`,
    'node.Availability',
  ],
  'control/scheduler/scheduler.ts': [`${TASK}.Placement.Preferences[].Spread.SpreadDescriptor`],
  'control/orchestrator/task-template.ts': [`${TASK}.ForceUpdate`],
  'control/allocator/networks.ts': [
    ...[`${TASK}.Networks[]`, 'service.Networks[]'].flatMap((it) => [
      `${it}.Target`,
      `${it}.Aliases`,
    ]),
    'network.IPAM.Config',
    'network.Driver',
  ],
  'control/commands/network-commands.ts': ['network.Name', 'network.Options'],
  'network/plane/desired-plane.ts': ['network.Internal', 'network.EnableIPv6'],
  'api/networks/network-json.ts': ['network.Labels'],
  'api/services/service-spec-json.ts': ['service.Labels'],
  'api/nodes/node-json.ts': ['node.Labels'],
  'api/containers/container-routes.ts': [`${CONTAINER}.Labels`],
  'api/containers/schemas/container-create.ts': [
    ...ofContainer(
      'Hostname Domainname User Image WorkingDir StopSignal Tty OpenStdin StdinOnce Env Cmd Entrypoint ' +
        'Labels StopTimeout Healthcheck',
    ),
    ...ofHost(
      'CpusetCpus CpusetMems CpuShares Memory BlkioWeight CpuPeriod CpuQuota MemoryReservation MemorySwap ' +
        'MemorySwappiness NanoCpus PidsLimit OomScoreAdj ShmSize Init AutoRemove Privileged ReadonlyRootfs ' +
        'DeviceCgroupRules VolumesFrom CapAdd CapDrop Dns DnsOptions DnsSearch ExtraHosts GroupAdd ' +
        'MaskedPaths ReadonlyPaths Sysctls Annotations Devices Ulimits LogConfig',
    ),
  ],
  'api/containers/schemas/container-mounts.ts': [
    ...ofContainer('Volumes'),
    ...ofHost('Binds Tmpfs Mounts'),
  ],
  'api/containers/schemas/container-network.ts': [
    ...ofContainer('NetworkDisabled NetworkingConfig'),
    ...ofHost('NetworkMode PublishAllPorts PortBindings'),
  ],
  // What it does not refuse is the only thing that there is.
  'api/containers/schemas/container-validation.ts': [
    ...ofContainer('MacAddress'),
    ...ofHost(
      'CgroupParent VolumeDriver CgroupnsMode IpcMode Cgroup PidMode UTSMode UsernsMode Runtime Isolation ' +
        'CpuRealtimePeriod CpuRealtimeRuntime KernelMemoryTCP OomKillDisable Links SecurityOpt StorageOpt ' +
        'BlkioWeightDevice BlkioDeviceReadBps BlkioDeviceWriteBps BlkioDeviceReadIOps ' +
        'BlkioDeviceWriteIOps DeviceRequests RestartPolicy',
    ),
  ],
  // Ports that are only exposed are shown.
  'api/containers/standalone-json.ts': ofContainer('ExposedPorts'),
  'api/volumes/volume-schema.ts': ['volume.Name', 'volume.DriverOpts', 'volume.Labels'],
  'api/secrets/secret-schema.ts': ['secret', 'config'].flatMap((it) => [
    ...['Name', 'Labels', 'Data'].map((name) => `${it}.${name}`),
  ]),
  'api/swarm/swarm-routes.ts': [
    ...['init', 'join', 'swarm.CAConfig.ForceRotate', 'swarm.EncryptionConfig'],
  ],
  'api/swarm/swarm-json.ts': ['swarm.Name', 'swarm.Labels'],
  'control/orchestrator/task-reaper.ts': ['swarm.Orchestration'],
  'control/node-planner.ts': ['swarm.Dispatcher'],
  'control/commands/task-warnings.ts': ['swarm.TaskDefaults'],
  'cluster/raft-settings.ts': [
    ...['swarm.Raft.SnapshotInterval', 'swarm.Raft.LogEntriesForSlowFollowers'],
  ],
  'store/specs/reserved-resources.ts': [`${TASK}.Resources.Reservations.GenericResources`],
  'store/specs/restart-policy.ts': [`${TASK}.RestartPolicy`],
  'store/specs/log-driver.ts': [`${TASK}.LogDriver.Options`],
  'runtime/shared/command-line.ts': [`${CONTAINER}.Command`, `${CONTAINER}.Args`],
  'agent/task-plan.ts': [`${CONTAINER}.Hostname`],
  'agent/task-watch.ts': [`${CONTAINER}.StopSignal`],
  'runtime/shared/stop-process.ts': [`${CONTAINER}.StopGracePeriod`],
  'runtime/health/health-check.ts': [`${CONTAINER}.Healthcheck`],
  'agent/secret-files.ts': ['Secrets', 'Configs'].map((it) => `${CONTAINER}.${it}[].File`),
  'store/specs/file-references.ts': [
    ...['Secrets[].SecretID', 'Secrets[].SecretName', 'Configs[].ConfigID', 'Configs[].ConfigName'],
  ].map((it) => `${CONTAINER}.${it}`),
  'runtime/oci/container-files.ts': [`${CONTAINER}.Hosts`, `${CONTAINER}.DNSConfig`],
  'runtime/oci/host-limits.ts': [`${CONTAINER}.Ulimits`],
  'runtime/shared/mounts.ts': [
    ...['Target', 'Source', 'Type', 'ReadOnly', 'BindOptions', 'TmpfsOptions'].map(
      (it) => `${MOUNT}.${it}`,
    ),
  ],
  'runtime/shared/volumes.ts': ['NoCopy', 'Subpath'].map((it) => `${MOUNT}.VolumeOptions.${it}`),
  'volumes/volume-store.ts': ['Labels', 'DriverConfig.Options'].map(
    (it) => `${MOUNT}.VolumeOptions.${it}`,
  ),
  'control/commands/mounts.ts': [`${MOUNT}.VolumeOptions.DriverConfig.Name`],
  'runtime/oci/oci-executor.ts': [
    ...['Dir', 'Init', 'TTY', 'OpenStdin', 'User', 'Groups'].map((it) => `${CONTAINER}.${it}`),
    `${TASK}.LogDriver.Name`,
  ],
  'runtime/oci/resources.ts': [`${TASK}.Resources.Limits`],
  'runtime/oci/security/selinux.ts': [`${CONTAINER}.Privileges.SELinuxContext`],
  'runtime/oci/spec.ts': [
    ...['ReadOnly', 'CapabilityAdd', 'CapabilityDrop', 'OomScoreAdj', 'Sysctls'],
    ...['Privileges.Seccomp', 'Privileges.AppArmor', 'Privileges.NoNewPrivileges'],
  ].map((it) => `${CONTAINER}.${it}`),
  'api/services/image-pin.ts': [`${CONTAINER}.Image`],
  'cluster/keys/sealed-specs.ts': [`${CONTAINER}.Env`],
}

/** Members that are refused or warned of, with a value that is. */
const SAID: Readonly<Record<string, unknown>> = {
  [`${TASK}.PluginSpec`]: { Name: 'web' },
  [`${TASK}.NetworkAttachmentSpec`]: { ContainerID: 'web' },
  [`${TASK}.Runtime`]: 'plugin',
  [`${TASK}.Networks[].DriverOpts`]: { a: 'b' },
  'service.Networks[].DriverOpts': { a: 'b' },
  [`${MOUNT}.ImageOptions`]: { Subpath: 'a' },
  'network.ConfigOnly': true,
  'network.ConfigFrom': { Network: 'other' },
  'network.IPAM.Driver': 'other',
  'network.IPAM.Options': { a: 'b' },
  'network.EnableIPv4': false,
  'volume.Driver': 'other',
  'volume.ClusterVolumeSpec': { Group: 'a' },
  'secret.Driver': { Name: 'other' },
  'secret.Templating': { Name: 'other' },
  'config.Templating': { Name: 'other' },
  'swarm.Raft.KeepOldSnapshots': 3,
  'swarm.Raft.ElectionTick': 7,
  'swarm.Raft.HeartbeatTick': 2,
  'swarm.CAConfig.NodeCertExpiry': 1,
  'swarm.CAConfig.ExternalCAs': [{ URL: 'https://ca.example' }],
  'swarm.CAConfig.SigningCACert': 'a',
  'swarm.CAConfig.SigningCAKey': 'a',
}

/** What `info` says of settings that have no effect. */
const SAID_OF: Readonly<Record<string, RegExp>> = {
  KeepOldSnapshots: /--max-snapshots 3 has no effect/,
  ElectionTick: /ElectionTick and HeartbeatTick have no effect/,
  HeartbeatTick: /ElectionTick and HeartbeatTick have no effect/,
  NodeCertExpiry: /--cert-expiry has no effect/,
}

/** Members that change nothing; `docs/reference/docker-compatibility.md` says why. */
const HARMLESS: readonly string[] = [
  `${CONTAINER}.Isolation`,
  `${CONTAINER}.Privileges.CredentialSpec`,
  `${CONTAINER}.Configs[].Runtime`,
  `${MOUNT}.Consistency`,
  ...ofContainer('AttachStdin AttachStdout AttachStderr ArgsEscaped OnBuild Shell'),
  ...ofHost('ContainerIDFile ConsoleSize CpuCount CpuPercent IOMaximumIOps IOMaximumBandwidth'),
  'service.EndpointSpec.Ports[].Name',
  'network.Scope',
]

const PLACES = Object.entries(DOCKER_MEMBERS).flatMap(([what, members]) => [
  ...placesIn(members, what),
])

function* placesIn(members: Members, at: string): Generator<string> {
  for (const [name, member] of Object.entries(members)) {
    const place = name === '[]' ? `${at}[]` : `${at}.${name}`
    if (typeof member === 'string') yield place
    else yield* placesIn(member, place)
  }
}

/** The member at `place`, and all below it. */
function membersAt(place: string): readonly string[] {
  return PLACES.filter(
    (one) => one === place || one.startsWith(`${place}.`) || one.startsWith(`${place}[`),
  )
}

/** `{ TaskTemplate: { Runtime: 'plugin' } }` for the place `service.TaskTemplate.Runtime`. */
function bodyWith(place: string, value: unknown): object {
  const [, ...names] = place.split('.')
  return names.reduceRight<unknown>((inner, name) => {
    return name.endsWith('[]') ? { [name.slice(0, -2)]: [inner] } : { [name]: inner }
  }, value) as object
}

test('each member of Docker’s API is read, answered or listed as harmless', (t) => {
  const docs = readFileSync(
    new URL('../../docs/reference/docker-compatibility.md', import.meta.url),
    'utf8',
  )
  const known = new Map<string, string>()
  const claim = (place: string, by: string): readonly string[] => {
    const members = membersAt(place)
    t.true(members.length > 0, `${place} is no member of Docker’s API`)
    for (const member of members) {
      t.is(known.get(member), undefined, `${member} stands here twice`)
      known.set(member, by)
    }
    return members
  }
  for (const [file, places] of Object.entries(READ_BY)) {
    const text = readFileSync(new URL(`../${file}`, import.meta.url), 'utf8')
    for (const member of places.flatMap((place) => claim(place, file))) {
      const name = /\w+$/.exec(member)?.[0] ?? ''
      t.true(new RegExp(`\\b${name}\\b`).test(text), `${file} does not read ${member}`)
    }
  }
  for (const place of Object.keys(SAID)) claim(place, 'answer')
  for (const place of HARMLESS) {
    claim(place, 'docs')
    const name = place.split('.').at(-1) ?? ''
    t.true(
      docs.includes(`\`${name.replace('[]', '')}\``),
      `docs/reference/docker-compatibility.md does not say why ${place} is harmless`,
    )
  }
  const forgotten = PLACES.filter((place) => !known.has(place))
  t.deepEqual(forgotten, [], 'say of each member what becomes of it')
})

test('members have the names and the place that Docker’s API gives them', (t) => {
  for (const place of PLACES) {
    const [what = ''] = place.split('.')
    const schema = SCHEMAS[what]
    if (schema === undefined) throw new Error(`no schema for ${what}`)
    const written = bodyWith(place.toLowerCase(), 'x')
    t.deepEqual(readAsGo(schema, written), bodyWith(place, 'x'), `${place} is not in the schema`)
  }
})

test('what is not done is refused, or a warning says so', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  fixture.images.add('web:1')
  const bodies: Readonly<Record<string, object>> = {
    service: { TaskTemplate: { ContainerSpec: { Image: 'web:1' } } },
    secret: { Data: '' },
    config: { Data: '' },
  }
  const saidOfSwarm = async (settings: object): Promise<string> => {
    const swarm = await send(fixture.socketPath, { method: 'GET', path: '/swarm' })
    const { Version } = swarm.json() as { readonly Version: { readonly Index: number } }
    const path = `/swarm/update?version=${Version.Index}`
    const answer = await send(fixture.socketPath, { method: 'POST', path, body: settings })
    if (answer.status >= 400) return answer.text
    const info = await send(fixture.socketPath, { method: 'GET', path: '/info' })
    return info.text
  }
  for (const [index, [place, value]] of Object.entries(SAID).entries()) {
    const [what = '', , member = ''] = place.split('.')
    if (what === 'swarm') {
      t.regex(await saidOfSwarm(bodyWith(place, value)), SAID_OF[member] ?? /not supported/, place)
      continue
    }
    const body = { Name: `one${index}`, ...merged(bodies[what] ?? {}, bodyWith(place, value)) }
    const answer = await send(fixture.socketPath, {
      method: 'POST',
      path: `/${what}s/create`,
      body,
    })
    const { Warnings: warnings = [] } = answer.json() as { readonly Warnings?: readonly string[] }
    t.true(answer.status >= 400 || warnings.length > 0, `${place}: ${answer.text}`)
  }
})

/** Members of both, those of the second first. */
function merged(one: object, other: object): object {
  const both = Object.entries(other).map(([name, value]: [string, unknown]) => {
    const before = (one as Readonly<Record<string, unknown>>)[name]
    const isBoth = typeof before === 'object' && before !== null && !Array.isArray(value)
    return [name, isBoth ? merged(before, value as object) : value]
  })
  return { ...one, ...Object.fromEntries(both) }
}
