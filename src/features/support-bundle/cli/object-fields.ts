/** The fields of Docker's objects that a bundle includes. */
import { FLOATING_LABEL } from '../../../store/specs/floating-label.ts'
import {
  LINK_LABEL,
  MANAGER_LABEL,
  SITE_LABEL,
  CHECK_ADDRESSES_LABEL,
} from '../../../store/specs/node-labels.ts'
import { SERVICE_LABELS } from '../../../store/specs/service-labels.ts'
import { STACK_LABEL } from '../../../store/specs/spec.ts'
import { entries, fields, hidden, scalar, strings, type AllowList } from './allow-list.ts'

const OWN_LABELS: ReadonlySet<string> = new Set([
  STACK_LABEL,
  'com.docker.stack.image',
  CHECK_ADDRESSES_LABEL,
  FLOATING_LABEL,
  LINK_LABEL,
  MANAGER_LABEL,
  SITE_LABEL,
])

/** Labels in which the daemon describes its node. */
const NODE_LABEL = /^skein\.(?:executor|balancer|runtimes|userns\.(?:default|problem))(?:\.|$)/
const TASK_LABEL = /^com\.docker\.swarm\.(?:node|service|task)\.(?:id|name)$/

function labelValue(key: string, value: unknown): AllowList {
  const rule = SERVICE_LABELS.get(key)
  const isValid = rule !== undefined && rule.problem(String(value)) === undefined
  const isGenerated = NODE_LABEL.test(key) || TASK_LABEL.test(key)
  return isValid || isGenerated || OWN_LABELS.has(key) ? scalar : hidden
}

export const Labels = entries(labelValue)

const HIDDEN_VALUES = entries(() => hidden)

/** `KEY=VALUE` strings. One without a key may be a value, such as base64 with its padding. */
function assignments(select: (key: string, value: string) => AllowList): AllowList {
  return strings((text, redactor) => {
    const [, key, value = ''] = /^([\w./-]+)=([^]*)$/.exec(text) ?? []
    if (key === undefined || (/^=*$/.test(value) && /[a-z]/.test(key))) return redactor.hide(text)
    return { [key]: select(key, value)(value, redactor) }
  })
}

/** `node.labels.zone==east` repeats the value of a label. */
const CONSTRAINTS = strings((text, redactor) => {
  const [, test, value = ''] = /^(\s*\w+\.labels\..*?[!=]=\s*)([^]*)$/i.exec(text) ?? []
  return test === undefined ? redactor.keep(text) : test + redactor.hide(value.trim())
})

/** Keeps the first word of a command if it is the name of a program. */
function program(isAllowed: RegExp): AllowList {
  return (command, redactor) => {
    if (!Array.isArray(command)) return undefined
    return command.map((word, index) => {
      return (index === 0 && isAllowed.test(String(word)) ? scalar : hidden)(word, redactor)
    })
  }
}

const META = 'ID CreatedAt UpdatedAt'
const Version = fields('Index')
const DRIVER = fields('Name', { Options: HIDDEN_VALUES })
const FILE = fields('Name UID GID Mode')
const PLATFORM = fields('Architecture OS')
const NETWORKS = fields('Target Aliases', { DriverOpts: HIDDEN_VALUES })
const PORTS = fields(
  'Name Protocol TargetPort PublishedPort PublishMode SkeinAddresses SkeinUnservedNodes',
)
const GENERIC = fields('', {
  DiscreteResourceSpec: fields('Kind Value'),
  NamedResourceSpec: fields('Kind Value'),
})
const RESOURCES = fields('NanoCPUs MemoryBytes Pids', { GenericResources: GENERIC })

const CONTAINER_SPEC = fields(
  `Image Hostname Dir User Groups TTY OpenStdin ReadOnly Init StopSignal StopGracePeriod Hosts
   CapabilityAdd CapabilityDrop OomScoreAdj`,
  {
    Labels,
    Command: program(/^[\w./][\w./-]*$/),
    Args: hidden,
    Env: assignments(() => hidden),
    Healthcheck: fields('Interval Timeout Retries StartPeriod StartInterval', {
      Test: program(/^(?:NONE|CMD|CMD-SHELL)$/),
    }),
    Mounts: fields('Type Source Target ReadOnly', {
      BindOptions: fields('Propagation CreateMountpoint NonRecursive'),
      VolumeOptions: fields('NoCopy Subpath', { Labels, DriverConfig: DRIVER }),
      TmpfsOptions: fields('SizeBytes Mode'),
    }),
    Secrets: fields('SecretID SecretName', { File: FILE }),
    Configs: fields('ConfigID ConfigName', { File: FILE }),
    Privileges: fields('NoNewPrivileges', {
      Seccomp: fields('Mode'),
      AppArmor: fields('Mode'),
      SELinuxContext: fields('Disable User Role Type Level'),
    }),
    DNSConfig: fields('Nameservers Search Options'),
    Sysctls: HIDDEN_VALUES,
    Ulimits: fields('Name Soft Hard'),
  },
)

const TASK_SPEC = fields('ForceUpdate Runtime', {
  ContainerSpec: CONTAINER_SPEC,
  Resources: fields('SwapBytes MemorySwappiness', { Limits: RESOURCES, Reservations: RESOURCES }),
  RestartPolicy: fields('Condition Delay MaxAttempts Window'),
  Placement: fields('MaxReplicas', {
    Constraints: CONSTRAINTS,
    Preferences: fields('', { Spread: fields('SpreadDescriptor') }),
    Platforms: PLATFORM,
  }),
  Networks: NETWORKS,
  LogDriver: DRIVER,
})

const UPDATE_CONFIG = fields('Parallelism Delay FailureAction Monitor MaxFailureRatio Order')

const SERVICE_SPEC = fields('Name', {
  Labels,
  TaskTemplate: TASK_SPEC,
  Mode: entries(() => fields('Replicas MaxConcurrent TotalCompletions')),
  UpdateConfig: UPDATE_CONFIG,
  RollbackConfig: UPDATE_CONFIG,
  Networks: NETWORKS,
  EndpointSpec: fields('Mode', { Ports: PORTS }),
})

export const SERVICE = fields(META, {
  Version,
  Spec: SERVICE_SPEC,
  PreviousSpec: SERVICE_SPEC,
  Endpoint: fields('', { Ports: PORTS, VirtualIPs: fields('NetworkID Addr') }),
  ServiceStatus: fields('RunningTasks DesiredTasks CompletedTasks SkeinUnknownTasks'),
  UpdateStatus: fields('State StartedAt CompletedAt Message'),
  SkeinCanary: fields('State Wait'),
  JobStatus: fields('LastExecution', { JobIteration: Version }),
  SkeinHold: fields('Reason Advice'),
  SkeinOutstanding: fields('NodeIDs Message'),
  SkeinSites: fields('ReplicasPerSite Sites Unavailable Message'),
  SkeinRebalance: fields('RequestedAt State Message Moved Failed StartedAt CompletedAt'),
  SkeinBackups: fields('Node Volumes LastSnapshot LastTime NextTime Error'),
  SkeinSchedule: fields('Expression Timezone NextRun QueuedRun Obstacle', {
    Waiting: fields('Reason Overdue'),
    Runs: fields('State Iteration ScheduledAt StartedAt EndedAt Message Count'),
  }),
})

export const TASK = fields(`${META} ServiceID Slot NodeID DesiredState SkeinUnknown`, {
  Spec: TASK_SPEC,
  Status: fields('Timestamp State Message Err', {
    ContainerStatus: fields('ContainerID PID ExitCode'),
    PortStatus: fields('', { Ports: PORTS }),
  }),
  JobIteration: Version,
  NetworksAttachments: fields('Addresses', { Network: fields('ID') }),
  SkeinVolumeMove: fields('Message NodeID'),
  SkeinWait: fields('Rule Reason'),
  SkeinImageFetch: fields('CurrentBytes TotalBytes Sources'),
})

export const NODE = fields(`${META} SkeinUnknown`, {
  Spec: fields('Name Role Availability', { Labels }),
  Description: fields('Hostname', {
    Platform: PLATFORM,
    Resources: RESOURCES,
    Engine: fields('EngineVersion', { Labels }),
  }),
  Status: fields('State Message ForeignVersion Refuses Addr'),
  ManagerStatus: fields('Leader Reachability Addr'),
})

const NETWORK_OPTION = /^(?:encrypted|parent|\w+vlan_mode|com\.docker\.network\.driver\.mtu)$/

export const NETWORK = fields(
  'Id Name Created Scope Driver EnableIPv6 Internal Attachable Ingress',
  {
    Labels,
    Options: entries((key) => (NETWORK_OPTION.test(key) ? scalar : hidden)),
    IPAM: fields('Driver', { Config: fields('Subnet IPRange Gateway') }),
  },
)

export const LOCAL_VOLUMES = fields('Warnings', {
  Volumes: fields('Name Driver Mountpoint CreatedAt', {
    Labels,
    Options: HIDDEN_VALUES,
    Status: fields('CopyOfNode CopiedAt ID Branch Generation'),
  }),
})

export const CONTAINER = fields('Id Names Image ImageID Created State Status', {
  Labels,
  Command: hidden,
  Ports: fields('IP PrivatePort PublicPort Type'),
  Mounts: fields('Type Name Source Destination RW'),
})

export const SECRET_OR_CONFIG = fields(META, { Spec: fields('Name', { Labels }) })

/** The attributes of a container's event also have all of its labels. */
const EVENT_ATTRIBUTE = /^(?:name|image|exitCode|signal)$/
const CHANGE_ATTRIBUTE = /^(?:replicas|image|updatestate|state|availability|role)\.(?:old|new)$/

export const EVENT = fields('Type scope time timeNano', {
  // Cuts the command off `exec_start: mysql -pPASSWORD`.
  Action: strings((action, redactor) => redactor.keep(action.replace(/^(exec_\w+):[^]*/, '$1'))),
  Actor: fields('ID', {
    Attributes: entries((key, value) =>
      EVENT_ATTRIBUTE.test(key) || CHANGE_ATTRIBUTE.test(key) ? scalar : labelValue(key, value),
    ),
  }),
})

export const VERSION = fields('SkeinVersion Version ApiVersion GoVersion Os Arch KernelVersion', {
  Components: fields('Name Version'),
})

const CLUSTER = fields(`${META} RootRotationInProgress DefaultAddrPool SubnetSize DataPathPort`, {
  Spec: fields('Name Offline WaitForVolumes Managers ManagerTimeout', {
    Labels,
    Orchestration: fields('TaskHistoryRetentionLimit'),
    Raft: fields('SnapshotInterval LogEntriesForSlowFollowers'),
    Dispatcher: fields('HeartbeatPeriod'),
    TaskDefaults: fields('', { LogDriver: DRIVER }),
    EncryptionConfig: fields('AutoLockManagers'),
  }),
})

export const INFO = fields(
  `ID Name SkeinVersion SystemTime OperatingSystem KernelVersion Architecture NCPU MemTotal
   CgroupVersion DockerRootDir DefaultRuntime DriverStatus SecurityOptions Warnings Images
   Containers ContainersRunning ContainersPaused ContainersStopped MemoryLimit SwapLimit
   CpuCfsQuota CPUShares CPUSet PidsLimit NoProxy`,
  {
    Labels: assignments(labelValue),
    HttpProxy: hidden,
    HttpsProxy: hidden,
    RegistryConfig: fields('Mirrors InsecureRegistryCIDRs'),
    SkeinTpm: fields('State Summary Problem'),
    Swarm: fields('NodeID NodeAddr LocalNodeState ControlAvailable Error Nodes Managers', {
      RemoteManagers: fields('NodeID Addr'),
      Cluster: CLUSTER,
    }),
  },
)
