/**
 * Checks that no field is silently ignored. Every field of a Docker API request body is either read
 * by the code, answered with a warning, rejected, or listed in
 * `docs/reference/docker-compatibility.md` as having no effect. When you add a field to
 * `DOCKER_MEMBERS`, classify it here.
 */
import { readFileSync } from 'node:fs'
import test from 'ava'
import type { ZodType } from 'zod'
import { DOCKER_MEMBERS, type Members } from './testdata/docker-members.ts'
import { send } from './testing/client.ts'
import { startManagerFixture } from './testing/manager-steps.ts'
import { containerBody } from './containers/schemas/container-body.ts'
import { secretOrConfigBody } from './secrets/secret-schema.ts'
import { readAsGo } from '../http/go-json.ts'
import { networkBody } from './networks/network-schema.ts'
import { serviceSpec } from './services/service-schema.ts'
import { clusterSpec, initBody, joinBody, nodeSpec } from './swarm/swarm-schema.ts'
import { volumeBody } from './volumes/volume-schema.ts'

const SCHEMAS: Readonly<Record<string, ZodType>> = {
  service: serviceSpec,
  container: containerBody,
  network: networkBody,
  volume: volumeBody,
  secret: secretOrConfigBody,
  config: secretOrConfigBody,
  node: nodeSpec,
  swarm: clusterSpec,
  init: initBody,
  join: joinBody,
}

const TASK = 'service.TaskTemplate'
const CONTAINER = `${TASK}.ContainerSpec`
const MOUNT = `${CONTAINER}.Mounts[]`

/** Builds the paths of fields in the body of a container create request. */
function containerFields(names: string): readonly string[] {
  return names.split(' ').map((name) => `container.${name}`)
}

function hostConfigFields(names: string): readonly string[] {
  return names.split(' ').map((name) => `container.HostConfig.${name}`)
}

/** Fields that have an effect, grouped by the file under `src/` that reads them. */
const FIELDS_BY_READER: Readonly<Record<string, readonly string[]>> = {
  'control/commands/commands.ts': [
    ...['service.Name', 'node.Name', 'node.Role', 'service.EndpointSpec.Mode'],
  ],
  'control/allocator/published-ports.ts': [
    'Protocol',
    'TargetPort',
    'PublishedPort',
    'PublishMode',
  ].map((field) => `service.EndpointSpec.Ports[].${field}`),
  'control/allocator/ingress.ts': ['network.Ingress'],
  'store/tables/networks.ts': ['network.Attachable'],
  'control/model/service-mode.ts': [
    ...['Replicated.Replicas', 'Global', 'GlobalJob', 'ReplicatedJob'].map(
      (field) => `service.Mode.${field}`,
    ),
  ],
  'control/model/update-settings.ts': ['UpdateConfig', 'RollbackConfig'].map(
    (field) => `service.${field}`,
  ),
  'control/model/eligible-nodes.ts': [`${TASK}.Placement.Platforms`],
  'control/scheduler/node-filters.ts': [`${TASK}.Placement.Constraints`],
  'control/model/node-condition.ts': ['node.Availability'],
  'control/scheduler/filters.ts': [
    `${TASK}.Placement.MaxReplicas`,
    `${TASK}.Resources.Reservations.NanoCPUs`,
    `${TASK}.Resources.Reservations.MemoryBytes`,
  ],
  'control/scheduler/ranking.ts': [`${TASK}.Placement.Preferences[].Spread.SpreadDescriptor`],
  'control/model/task-template.ts': [`${TASK}.ForceUpdate`],
  'control/allocator/networks.ts': [
    ...[`${TASK}.Networks[]`, 'service.Networks[]'].flatMap((field) => [
      `${field}.Target`,
      `${field}.Aliases`,
    ]),
    'network.IPAM.Config',
    'network.Driver',
  ],
  'control/commands/network-commands.ts': ['network.Name', 'network.Options'],
  'network/plane/desired-plane.ts': ['network.Internal', 'network.EnableIPv6'],
  'api/networks/network-json.ts': ['network.Labels'],
  'api/services/service-spec-json.ts': ['service.Labels'],
  'api/nodes/node-json.ts': ['node.Labels'],
  'store/task-names.ts': [`${CONTAINER}.Labels`],
  'api/containers/schemas/container-create.ts': [
    ...containerFields(
      'Hostname Domainname User Image WorkingDir StopSignal Tty OpenStdin StdinOnce Env Cmd Entrypoint ' +
        'Labels StopTimeout Healthcheck',
    ),
    ...hostConfigFields(
      'Runtime OomScoreAdj ShmSize Init AutoRemove Privileged ReadonlyRootfs ConsoleSize ' +
        'DeviceCgroupRules VolumesFrom CapAdd CapDrop Dns DnsOptions DnsSearch ExtraHosts GroupAdd ' +
        'MaskedPaths ReadonlyPaths Sysctls Annotations Ulimits LogConfig CgroupParent',
    ),
  ],
  'api/containers/schemas/container-devices.ts': hostConfigFields('Devices DeviceRequests'),
  'api/containers/schemas/container-limits.ts': hostConfigFields(
    'CpusetCpus CpusetMems CpuShares CpuPeriod CpuQuota NanoCpus PidsLimit Memory MemoryReservation ' +
      'MemorySwap MemorySwappiness OomKillDisable BlkioWeight BlkioWeightDevice BlkioDeviceReadBps ' +
      'BlkioDeviceWriteBps BlkioDeviceReadIOps BlkioDeviceWriteIOps',
  ),
  'api/containers/schemas/container-mounts.ts': [
    ...containerFields('Volumes'),
    ...hostConfigFields('Binds Tmpfs Mounts'),
  ],
  'api/containers/schemas/container-network.ts': [
    ...containerFields('NetworkDisabled NetworkingConfig MacAddress'),
    ...hostConfigFields('NetworkMode PublishAllPorts PortBindings Links'),
  ],
  // For these fields, the file accepts only the values that Skein implements.
  'api/containers/schemas/container-validation.ts': [
    ...hostConfigFields(
      'VolumeDriver CgroupnsMode IpcMode Cgroup PidMode UTSMode UsernsMode Isolation ' +
        'CpuRealtimePeriod CpuRealtimeRuntime KernelMemoryTCP SecurityOpt StorageOpt ' +
        'RestartPolicy',
    ),
  ],
  // Ports that are exposed but not published are only displayed.
  'api/containers/port-json.ts': containerFields('ExposedPorts'),
  'api/volumes/volume-schema.ts': ['volume.Name', 'volume.DriverOpts', 'volume.Labels'],
  'api/secrets/secret-schema.ts': ['secret', 'config'].flatMap((field) => [
    ...['Name', 'Labels', 'Data'].map((name) => `${field}.${name}`),
  ]),
  'api/swarm/swarm-routes.ts': [
    ...['init', 'join', 'swarm.CAConfig.ForceRotate', 'swarm.EncryptionConfig'],
  ],
  'api/swarm/swarm-json.ts': ['swarm.Name', 'swarm.Labels'],
  'control/services/task-reaper.ts': ['swarm.Orchestration'],
  'control/planner/node-planner.ts': ['swarm.Dispatcher'],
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
  'agent/secret-files.ts': ['Secrets', 'Configs'].map((field) => `${CONTAINER}.${field}[].File`),
  'store/specs/file-references.ts': [
    ...['Secrets[].SecretID', 'Secrets[].SecretName', 'Configs[].ConfigID', 'Configs[].ConfigName'],
  ].map((field) => `${CONTAINER}.${field}`),
  'runtime/oci/container-files.ts': [`${CONTAINER}.Hosts`],
  'runtime/shared/resolver-file.ts': [`${CONTAINER}.DNSConfig`],
  'runtime/oci/host-limits.ts': [`${CONTAINER}.Ulimits`],
  'runtime/shared/mounts.ts': [
    ...['Target', 'Source', 'Type', 'ReadOnly', 'TmpfsOptions.SizeBytes', 'TmpfsOptions.Mode'],
    ...['CreateMountpoint', 'NonRecursive', 'ReadOnlyNonRecursive', 'ReadOnlyForceRecursive'].map(
      (field) => `BindOptions.${field}`,
    ),
  ].map((field) => `${MOUNT}.${field}`),
  'runtime/shared/propagation.ts': [`${MOUNT}.BindOptions.Propagation`],
  'store/specs/mount-options.ts': [`${MOUNT}.TmpfsOptions.Options`],
  'runtime/shared/volumes.ts': ['NoCopy', 'Subpath'].map(
    (field) => `${MOUNT}.VolumeOptions.${field}`,
  ),
  'volumes/volume-store.ts': ['Labels', 'DriverConfig.Options'].map(
    (field) => `${MOUNT}.VolumeOptions.${field}`,
  ),
  'control/commands/mounts.ts': [`${MOUNT}.VolumeOptions.DriverConfig.Name`],
  'runtime/oci/container-bundles.ts': ['Dir', 'Init', 'User', 'Groups'].map(
    (field) => `${CONTAINER}.${field}`,
  ),
  'runtime/oci/monitor.ts': [
    ...['TTY', 'OpenStdin'].map((field) => `${CONTAINER}.${field}`),
    `${TASK}.LogDriver.Name`,
  ],
  'runtime/oci/resources.ts': [`${TASK}.Resources.Limits`],
  'runtime/oci/security/selinux.ts': [`${CONTAINER}.Privileges.SELinuxContext`],
  'runtime/oci/spec.ts': [
    ...['ReadOnly', 'CapabilityAdd', 'CapabilityDrop', 'OomScoreAdj', 'Sysctls'],
    ...['Privileges.Seccomp.Profile', 'Privileges.NoNewPrivileges'],
  ].map((field) => `${CONTAINER}.${field}`),
  'store/specs/security-modes.ts': ['Seccomp', 'AppArmor'].map(
    (module) => `${CONTAINER}.Privileges.${module}.Mode`,
  ),
  'api/services/image-pin.ts': [`${CONTAINER}.Image`],
  'cluster/keys/sealed-specs.ts': [`${CONTAINER}.Env`],
}

/** Fields that cause an error or a warning, each with a value that triggers it. */
const UNSUPPORTED_FIELDS: Readonly<Record<string, unknown>> = {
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

/** The warnings that `info` shows for settings that have no effect. */
const EXPECTED_WARNINGS: Readonly<Record<string, RegExp>> = {
  KeepOldSnapshots: /--max-snapshots 3 has no effect/,
  ElectionTick: /ElectionTick and HeartbeatTick have no effect/,
  HeartbeatTick: /ElectionTick and HeartbeatTick have no effect/,
  NodeCertExpiry: /--cert-expiry has no effect/,
}

/** Fields that have no effect. `docs/reference/docker-compatibility.md` explains why. */
const NO_EFFECT_FIELDS: readonly string[] = [
  `${CONTAINER}.Isolation`,
  `${CONTAINER}.Privileges.CredentialSpec`,
  `${CONTAINER}.Configs[].Runtime`,
  `${MOUNT}.Consistency`,
  ...containerFields('AttachStdin AttachStdout AttachStderr ArgsEscaped OnBuild Shell'),
  ...hostConfigFields('ContainerIDFile CpuCount CpuPercent IOMaximumIOps IOMaximumBandwidth'),
  'service.EndpointSpec.Ports[].Name',
  'network.Scope',
]

const FIELD_PATHS = Object.entries(DOCKER_MEMBERS).flatMap(([kind, members]) => [
  ...fieldPaths(members, kind),
])

function* fieldPaths(members: Members, parent: string): Generator<string> {
  for (const [name, member] of Object.entries(members)) {
    const fieldPath = name === '[]' ? `${parent}[]` : `${parent}.${name}`
    if (typeof member === 'string') yield fieldPath
    else yield* fieldPaths(member, fieldPath)
  }
}

/** Returns the field at `fieldPath` and all fields nested under it. */
function fieldsAt(fieldPath: string): readonly string[] {
  return FIELD_PATHS.filter(
    (entry) =>
      entry === fieldPath || entry.startsWith(`${fieldPath}.`) || entry.startsWith(`${fieldPath}[`),
  )
}

/** Builds `{ TaskTemplate: { Runtime: 'plugin' } }` for the path `service.TaskTemplate.Runtime`. */
function bodyWith(fieldPath: string, value: unknown): object {
  const [, ...names] = fieldPath.split('.')
  return names.reduceRight<unknown>((inner, name) => {
    return name.endsWith('[]') ? { [name.slice(0, -2)]: [inner] } : { [name]: inner }
  }, value) as object
}

test('every Docker API field is read, reported or documented as harmless', (t) => {
  const docs = readFileSync(
    new URL('../../docs/reference/docker-compatibility.md', import.meta.url),
    'utf8',
  )
  const classified = new Map<string, string>()
  const classify = (fieldPath: string, category: string): readonly string[] => {
    const members = fieldsAt(fieldPath)
    t.true(members.length > 0, `${fieldPath} must be a Docker API field`)
    for (const member of members) {
      t.is(classified.get(member), undefined, `${member} must be listed only once`)
      classified.set(member, category)
    }
    return members
  }
  for (const [file, fields] of Object.entries(FIELDS_BY_READER)) {
    const text = readFileSync(new URL(`../${file}`, import.meta.url), 'utf8')
    for (const member of fields.flatMap((fieldPath) => classify(fieldPath, file))) {
      const name = /\w+$/.exec(member)?.[0] ?? ''
      t.true(new RegExp(`\\b${name}\\b`).test(text), `${file} does not read ${member}`)
    }
  }
  for (const fieldPath of Object.keys(UNSUPPORTED_FIELDS)) classify(fieldPath, 'answer')
  for (const fieldPath of NO_EFFECT_FIELDS) {
    classify(fieldPath, 'docs')
    const name = fieldPath.split('.').at(-1) ?? ''
    t.true(
      docs.includes(`\`${name.replace('[]', '')}\``),
      `docs/reference/docker-compatibility.md does not say why ${fieldPath} is harmless`,
    )
  }
  const unclassified = FIELD_PATHS.filter((fieldPath) => !classified.has(fieldPath))
  t.deepEqual(unclassified, [], 'every field must be classified')
})

test('fields have the same names and nesting as in Docker’s API', (t) => {
  for (const fieldPath of FIELD_PATHS) {
    const [kind = ''] = fieldPath.split('.')
    const schema = SCHEMAS[kind]
    if (schema === undefined) throw new Error(`no schema for ${kind}`)
    const written = bodyWith(fieldPath.toLowerCase(), 'x')
    t.deepEqual(
      readAsGo(schema, written),
      bodyWith(fieldPath, 'x'),
      `${fieldPath} is not in the schema`,
    )
  }
})

test('unsupported fields cause an error or a warning', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  fixture.images.add('web:1')
  const bodies: Readonly<Record<string, object>> = {
    service: { TaskTemplate: { ContainerSpec: { Image: 'web:1' } } },
    secret: { Data: '' },
    config: { Data: '' },
  }
  const updateSwarmAndGetMessages = async (settings: object): Promise<string> => {
    const swarm = await send(fixture.socketPath, { method: 'GET', path: '/swarm' })
    const { Version } = swarm.json() as { readonly Version: { readonly Index: number } }
    const path = `/swarm/update?version=${Version.Index}`
    const response = await send(fixture.socketPath, { method: 'POST', path, body: settings })
    if (response.status >= 400) return response.text
    const info = await send(fixture.socketPath, { method: 'GET', path: '/info' })
    return info.text
  }
  for (const [index, [fieldPath, value]] of Object.entries(UNSUPPORTED_FIELDS).entries()) {
    const [kind = '', , member = ''] = fieldPath.split('.')
    if (kind === 'swarm') {
      t.regex(
        await updateSwarmAndGetMessages(bodyWith(fieldPath, value)),
        EXPECTED_WARNINGS[member] ?? /not supported/,
        fieldPath,
      )
      continue
    }
    const body = {
      Name: `one${index}`,
      ...deepMerge(bodies[kind] ?? {}, bodyWith(fieldPath, value)),
    }
    const response = await send(fixture.socketPath, {
      method: 'POST',
      path: `/${kind}s/create`,
      body,
    })
    const { Warnings: warnings = [] } = response.json() as { readonly Warnings?: readonly string[] }
    t.true(response.status >= 400 || warnings.length > 0, `${fieldPath}: ${response.text}`)
  }
})

/** Deep-merges two objects. Values from the second take precedence. */
function deepMerge(base: object, other: object): object {
  const entries = Object.entries(other).map(([name, value]: [string, unknown]) => {
    const before = (base as Readonly<Record<string, unknown>>)[name]
    const shouldMerge = typeof before === 'object' && before !== null && !Array.isArray(value)
    return [name, shouldMerge ? deepMerge(before, value as object) : value]
  })
  return { ...base, ...Object.fromEntries(entries) }
}
