/**
 * The schema of a task's container. Fields that Skein does not act on are included so that their
 * names and types are checked. Source: Docker Engine API 1.50, `ContainerSpec`.
 */
import * as z from 'zod'
import {
  anyCase,
  driver,
  integer,
  labels,
  stringList,
  nonNegativeInt,
} from '../../http/schema-fields.ts'

const text = z.string()
const flag = z.boolean()

const bindOptions = z
  .looseObject({
    Propagation: anyCase(['private', 'rprivate', 'shared', 'rshared', 'slave', 'rslave']),
    NonRecursive: flag,
    CreateMountpoint: flag,
    ReadOnlyNonRecursive: flag,
    ReadOnlyForceRecursive: flag,
  })
  .exactPartial()

const volumeOptions = z
  .looseObject({ NoCopy: flag, Labels: labels, Subpath: text, DriverConfig: driver })
  .exactPartial()

/** A mount of a task or container. */
export const mount = z.looseObject({
  Type: anyCase(['bind', 'volume', 'tmpfs', 'npipe', 'cluster', 'image']).default('bind'),
  Source: text.exactOptional(),
  Target: text,
  ReadOnly: flag.exactOptional(),
  Consistency: text.exactOptional(),
  BindOptions: bindOptions.exactOptional(),
  VolumeOptions: volumeOptions.exactOptional(),
  TmpfsOptions: z
    .looseObject({ SizeBytes: integer, Mode: nonNegativeInt, Options: z.array(stringList) })
    .exactPartial()
    .exactOptional(),
  ImageOptions: z.looseObject({ Subpath: text }).exactPartial().exactOptional(),
  ClusterOptions: z.looseObject({}).exactOptional(),
})

export const healthcheck = z
  .looseObject({
    Test: stringList,
    Interval: z.int(),
    Timeout: z.int(),
    Retries: z.int(),
    StartPeriod: z.int(),
    StartInterval: z.int(),
  })
  .exactPartial()

const privileges = z
  .looseObject({
    CredentialSpec: z.looseObject({ Config: text, File: text, Registry: text }).exactPartial(),
    SELinuxContext: z
      .looseObject({ Disable: flag, User: text, Role: text, Type: text, Level: text })
      .exactPartial(),
    Seccomp: z.looseObject({ Mode: text, Profile: text }).exactPartial(),
    AppArmor: z.looseObject({ Mode: text }).exactPartial(),
    NoNewPrivileges: flag,
  })
  .exactPartial()

const file = z
  .looseObject({ UID: text, GID: text, Mode: nonNegativeInt })
  .exactPartial()
  .extend({ Name: text.default('') })

const secret = z.looseObject({
  File: file.exactOptional(),
  SecretID: text.default(''),
  SecretName: text.default(''),
})

const config = z.looseObject({
  File: file.exactOptional(),
  Runtime: z.looseObject({}).exactOptional(),
  ConfigID: text.default(''),
  ConfigName: text.default(''),
})

/** A process resource limit. */
export const ulimit = z.looseObject({
  Name: text.default(''),
  Soft: integer.default(0),
  Hard: integer.default(0),
})

export const containerSpec = z
  .looseObject({
    Image: text,
    Labels: labels,
    Command: stringList,
    Args: stringList,
    Hostname: text,
    Env: stringList,
    Dir: text,
    User: text,
    Groups: stringList,
    Privileges: privileges,
    Init: flag,
    StopSignal: text,
    TTY: flag,
    OpenStdin: flag,
    ReadOnly: flag,
    Mounts: z.array(mount),
    StopGracePeriod: nonNegativeInt,
    Healthcheck: healthcheck,
    Hosts: stringList,
    DNSConfig: z
      .looseObject({ Nameservers: stringList, Search: stringList, Options: stringList })
      .exactPartial(),
    Secrets: z.array(secret),
    Configs: z.array(config),
    Isolation: text,
    Sysctls: labels,
    CapabilityAdd: stringList,
    CapabilityDrop: stringList,
    Ulimits: z.array(ulimit),
    OomScoreAdj: integer,
  })
  .exactPartial()
  .extend({ Image: text.default('') })
