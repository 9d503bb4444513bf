/**
 * The fixed profile for deploy keys: what a key's objects may contain without a grant, whatever the
 * swarm's policy says. It judges the traits of the admission rules, and adds the references to
 * objects of other stacks.
 */
import { DEFAULT_CAPABILITIES, capabilityName } from '../../formats/capabilities.ts'
import { backupSecretNames } from '../../store/backup-secrets.ts'
import { BACKUP_KEY_LABEL, BACKUP_REPOSITORY_LABEL } from '../../store/specs/backup-labels.ts'
import { fileReferences } from '../../store/specs/file-references.ts'
import { unquoted } from '../../store/specs/job-schedule.ts'
import { MTU_OPTION } from '../../store/specs/network-options.ts'
import { ORDINARY_RUNTIMES, RUNTIME_LABEL } from '../../store/specs/run-options.ts'
import { NETWORK_OWNER_LABEL, attachmentsOf } from '../../store/specs/single-host.ts'
import { PROJECT_LABEL, STACK_LABEL } from '../../store/specs/spec.ts'
import type { Labels, NetworkSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { ENCRYPTED_OPTION } from '../../store/tables/networks.ts'
import { runtimeFor } from '../../store/tables/node-runtimes.ts'
import { fieldName, taskTraits } from '../admission/task-traits.ts'
import { privilegedTraits, type Trait } from '../admission/traits.ts'
import { isHostAccess, portName } from './grants.ts'
import { imageUseExcesses } from './key-images.ts'
import { mountExcesses } from './key-mounts.ts'
import type { Excess, KeyScope } from './key-scope.ts'

/**
 * The `skein.*` labels that concern only the service itself, followed by those that are judged
 * here by their effect. Any other label is refused, so a new one cannot open a hole by accident.
 */
export const KNOWN_LABELS: ReadonlySet<string> = new Set(
  `affinity autoscale backup backup.keep config-update cpu-shares cpuset download-first identity
  locality partition proxy-protocol publish rebalance replicas-per-site schedule schedule.after
  schedule.missed schedule.overlap schedule.timeout schedule.timezone scheduler standby
  standby.copy-interval standby.remove-kept update.first update.wait volumes volumes.copy
  volumes.failover-delay volumes.max-copy-age

  backup.repository device-cgroup-rules devices host-namespaces network-of privileged runtime
  system-paths userns`
    .split(/\s+/)
    .map((name) => `skein.${name}`),
)

/** The kernel keeps these for each container. Not every runtime refuses the others. */
const NAMESPACED_SYSCTL =
  /^(?:(?:net|fs\.mqueue)(?:[./][\w-]+)+|kernel\.(?:domainname|sem|(?:msg|shm)\w+))$/

/** The spec must have its `RunOptions` and the IDs of its networks, as when it is stored. */
export function serviceExcesses(scope: KeyScope, spec: ServiceSpec): Excess[] {
  const { ContainerSpec: container, RunOptions: access = {} } = spec.TaskTemplate
  // Mounts and single devices have narrower grants than their traits could express.
  const rest = { ...spec.TaskTemplate, ContainerSpec: { ...container, Mounts: [] } }
  const traits = taskTraits({
    kind: 'service',
    spec: rest,
    access: { ...access, devices: [], isPrivileged: false },
    isOnHostNetwork: attachmentsOf(spec).some(({ Target }) => Target === 'host'),
  })
  return [
    // The other traits of privileged mode would only repeat the first.
    ...(access.isPrivileged === true ? privilegedTraits(fieldName('service', 'privileged')) : [])
      .slice(0, 1)
      .concat(traits)
      .flatMap((trait) => traitExcesses(scope, trait)),
    ...(access.devices ?? []).map(({ source }) => ({
      field: fieldName('service', 'devices'),
      subject: `the device ${source}`,
      grants: [`device=${source}`, 'privileged'],
    })),
    ...(container.Mounts ?? []).flatMap((mount, index) =>
      mountExcesses(scope, mount, `${fieldName('service', 'mounts')}[${index}]`),
    ),
    ...Object.keys(container.Sysctls ?? {})
      .filter((name) => !NAMESPACED_SYSCTL.test(name))
      .map((name) => ({
        field: 'TaskTemplate.ContainerSpec.Sysctls',
        subject: `setting ${name} for the whole node`,
        grants: ['privileged'],
      })),
    ...runtimeExcesses(scope, spec),
    ...labelExcesses(scope, spec),
    ...referenceExcesses(scope, spec),
  ]
}

/**
 * A key could take over a service through its image, volumes or configs, so it may change nothing
 * while one of its stacks has more access to the nodes than the key. @throws PERMISSION_DENIED
 */
export function assertStacksConfined(scope: KeyScope): void {
  const hostAccess = (spec: ServiceSpec, note = ''): Excess[] =>
    scope
      .refused(serviceExcesses(scope, spec))
      .filter(({ grants }) => grants.some(isHostAccess))
      .map((excess) => ({ ...excess, field: `service ${spec.Name}${note}` }))
  const excesses = scope.services.flatMap(({ spec, previousSpec, updateStatus }) => {
    const current = hostAccess(spec)
    // Until an update has finished, the previous spec may still have tasks, or be restored.
    const isUnfinished = updateStatus?.state.endsWith('completed') === false
    if (current.length > 0 || !isUnfinished || previousSpec === undefined) return current
    return hostAccess(previousSpec, ', before its unfinished update')
  })
  scope.assertGranted('change a stack that has more access to the nodes than the key', excesses)
}

function traitExcesses(scope: KeyScope, trait: Trait): Excess[] {
  const { field } = trait
  switch (trait.type) {
    case 'image':
      return imageUseExcesses(scope, trait.reference, field)
    case 'capability': {
      const name = capabilityName(trait.name)
      const grants = [`capability=${name.replace('CAP_', '')}`, 'privileged']
      if (name === 'CAP_ALL')
        return [{ field, subject: 'adding all capabilities', grants: ['privileged'] }]
      return DEFAULT_CAPABILITIES.includes(name)
        ? []
        : [{ field, subject: `adding ${name}`, grants }]
    }
    case 'host-network':
      return [{ field, subject: trait.subject, grants: ['host-network'] }]
    case 'privilege':
    case 'device':
    case 'host-path':
      return [{ field, subject: trait.subject, grants: ['privileged'] }]
    case 'root-user':
    case 'missing-limit':
      return []
    default:
      return trait satisfies never
  }
}

/** A runtime that an operator has added may have more access, and a plain process has all of it. */
function runtimeExcesses({ store }: KeyScope, { TaskTemplate: template }: ServiceSpec): Excess[] {
  const field = `Labels[${RUNTIME_LABEL}]`
  const chosen = template.RunOptions?.runtime
  if (chosen !== undefined && !ORDINARY_RUNTIMES.includes(chosen))
    return [{ field, subject: `the runtime ${chosen}`, grants: [`runtime=${chosen}`] }]
  const node = store.list('nodes').find(({ description }) => {
    return runtimeFor(template, description)?.name === 'process'
  })
  const subject = `running as a plain process, as on node ${node?.description.hostname},`
  return node === undefined ? [] : [{ field, subject, grants: ['runtime=process'] }]
}

function labelExcesses(scope: KeyScope, spec: ServiceSpec): Excess[] {
  const { Labels: labels = {}, TaskTemplate: template } = spec
  const excesses = Object.keys(labels)
    .filter((label) => label.startsWith('skein.') && !KNOWN_LABELS.has(label))
    .map((label) => labelExcess(label, 'an unknown label'))
  for (const label of [STACK_LABEL, PROJECT_LABEL]) {
    const values = [labels[label], template.ContainerSpec.Labels?.[label]]
    if (values.some((value) => value !== undefined && !scope.hasStack(value)))
      excesses.push(labelExcess(label, 'the name of another stack'))
  }
  const owner = template.RunOptions?.networkOwner
  if (owner !== undefined && !isOwnServiceName(scope, owner))
    excesses.push(labelExcess(NETWORK_OWNER_LABEL, `sharing the network stack of ${owner}`))
  // The daemon runs restic as root, wherever the secret says.
  const secret = unquoted(labels[BACKUP_REPOSITORY_LABEL] ?? '')
  if (secret !== '')
    excesses.push(labelExcess(BACKUP_REPOSITORY_LABEL, 'this repository', `backup=${secret}`))
  return excesses
}

function labelExcess(label: string, subject: string, ...grants: string[]): Excess {
  return { field: `Labels[${label}]`, subject, grants }
}

export function isOwnServiceName(scope: KeyScope, name: string): boolean {
  const [service] = scope.store.find('services', 'name', name)
  return service === undefined ? scope.stackForName(name) !== undefined : scope.owns(service.spec)
}

function referenceExcesses(scope: KeyScope, spec: ServiceSpec): Excess[] {
  const networks = attachmentsOf(spec).flatMap(({ Target: id }) => {
    const network = scope.store.get('networks', id)?.spec
    if (id === 'host' || id === 'none' || scope.owns(network)) return []
    return referenceExcess(fieldName('service', 'network'), 'network', network?.Name ?? id)
  })
  const files = fileReferences(spec.TaskTemplate.ContainerSpec).flatMap(({ kind, id, name }) => {
    const file = scope.store.get(`${kind}s`, id)
    const field = `TaskTemplate.ContainerSpec.${kind === 'secret' ? 'Secrets' : 'Configs'}`
    if (file === undefined) return { field, subject: `the removed ${kind} ${name}`, grants: [] }
    return scope.owns(file.spec)
      ? []
      : referenceExcess(field, kind, file.rotation?.name ?? file.spec.Name)
  })
  // A port that no stack publishes may belong to a program on the nodes, such as SSH.
  const ports = (spec.EndpointSpec?.Ports ?? []).flatMap(({ PublishedPort, Protocol = 'tcp' }) =>
    PublishedPort
      ? referenceExcess('EndpointSpec.Ports', 'port', portName(`${PublishedPort}/${Protocol}`))
      : [],
  )
  return [...networks, ...files, ...ports]
}

function referenceExcess(field: string, kind: string, name: string | undefined): Excess {
  return { field, subject: `the ${kind} ${name}`, grants: [`${kind}=${name}`] }
}

/** Any other kind of network changes the nodes' devices or routes. */
export function isPlainNetwork({ Driver, Ingress, IPAM, Options = {} }: NetworkSpec): boolean {
  const hasPlainOptions = Object.keys(Options).every((name) => {
    return name === MTU_OPTION || name === ENCRYPTED_OPTION
  })
  const isOverlay = (Driver || 'overlay') === 'overlay' && Ingress !== true
  return isOverlay && hasPlainOptions && (IPAM?.Config ?? []).length === 0
}

/** Whether a secret of this name decides where backups go, now or once the key uses its grant. */
export function isBackupSecret({ store, key }: KeyScope, name: string): boolean {
  const granted = key.spec.Allow.flatMap((grant) => /^backup=(.*)/.exec(grant)?.[1] ?? [])
  const labelSets: (Labels | undefined)[] = [
    store.cluster()?.spec.Labels,
    ...store.list('services').map(({ spec }) => spec.Labels),
    ...key.spec.Stacks.flatMap((stack) =>
      granted.map((secret) => ({ [STACK_LABEL]: stack, [BACKUP_REPOSITORY_LABEL]: secret })),
    ),
  ]
  return labelSets.some((labels) =>
    [...backupSecretNames(labels), ...backupSecretNames(labels, BACKUP_KEY_LABEL)].includes(name),
  )
}
