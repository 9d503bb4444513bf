/**
 * The schema of the `POST /containers/create` body. Each field is either honoured, rejected with a
 * reason (`container-validation.ts`), or one of the following, which have no effect:
 * - `AttachStdin`, `AttachStdout`, `AttachStderr` and `ContainerIDFile` concern only the client.
 * - `ArgsEscaped`, `CpuCount`, `CpuPercent`, `IOMaximumIOps` and `IOMaximumBandwidth` apply only to
 *   Windows.
 * - `OnBuild` and `Shell` apply only to images.
 *
 * Source: Docker Engine API 1.50, `ContainerConfig`, `HostConfig`, `NetworkingConfig`.
 */
import * as z from 'zod'
import { healthcheck, mount, ulimit } from '../../services/container-spec-schema.ts'
import { integer, labels, stringList } from '../../../http/schema-fields.ts'

const text = z.string()
const flag = z.boolean()
/** A list of strings, or a single string. */
const stringOrList = z.union([text, stringList])
const devices = z.array(
  z.looseObject({ Path: text, Rate: integer, Weight: integer }).exactPartial(),
)

/** Resource limits, which `POST /containers/{id}/update` also accepts. */
const resources = {
  CpuShares: integer,
  Memory: integer,
  NanoCpus: integer,
  CgroupParent: text,
  BlkioWeight: integer,
  BlkioWeightDevice: devices,
  BlkioDeviceReadBps: devices,
  BlkioDeviceWriteBps: devices,
  BlkioDeviceReadIOps: devices,
  BlkioDeviceWriteIOps: devices,
  CpuPeriod: integer,
  CpuQuota: integer,
  CpuRealtimePeriod: integer,
  CpuRealtimeRuntime: integer,
  CpusetCpus: text,
  CpusetMems: text,
  Devices: z.array(
    z
      .looseObject({ PathOnHost: text, PathInContainer: text, CgroupPermissions: text })
      .exactPartial(),
  ),
  DeviceCgroupRules: stringList,
  DeviceRequests: z.array(
    z
      .looseObject({
        Driver: text,
        Count: integer,
        DeviceIDs: stringList,
        Capabilities: z.array(stringList),
        Options: labels,
      })
      .exactPartial(),
  ),
  KernelMemory: integer,
  KernelMemoryTCP: integer,
  MemoryReservation: integer,
  MemorySwap: integer,
  MemorySwappiness: integer,
  OomKillDisable: flag,
  PidsLimit: integer,
  Ulimits: z.array(ulimit),
  CpuCount: integer,
  CpuPercent: integer,
  IOMaximumIOps: integer,
  IOMaximumBandwidth: integer,
}

const restartPolicy = z.looseObject({ Name: text, MaximumRetryCount: integer }).exactPartial()

const hostConfig = z
  .looseObject({
    ...resources,
    Binds: stringList,
    ContainerIDFile: text,
    NetworkMode: text,
    AutoRemove: flag,
    LogConfig: z.looseObject({ Type: text, Config: labels }).exactPartial(),
    PortBindings: z.record(
      text,
      z.array(z.looseObject({ HostIp: text, HostPort: text }).exactPartial()),
    ),
    RestartPolicy: restartPolicy,
    VolumeDriver: text,
    VolumesFrom: stringList,
    ConsoleSize: z.array(integer),
    CapAdd: stringOrList,
    CapDrop: stringOrList,
    CgroupnsMode: text,
    Dns: stringList,
    DnsOptions: stringList,
    DnsSearch: stringList,
    ExtraHosts: stringList,
    GroupAdd: stringList,
    IpcMode: text,
    Cgroup: text,
    Links: stringList,
    OomScoreAdj: integer,
    PidMode: text,
    Privileged: flag,
    PublishAllPorts: flag,
    ReadonlyRootfs: flag,
    SecurityOpt: stringList,
    StorageOpt: labels,
    Tmpfs: labels,
    UTSMode: text,
    UsernsMode: text,
    ShmSize: integer,
    Sysctls: labels,
    Runtime: text,
    Isolation: text,
    MaskedPaths: stringList,
    ReadonlyPaths: stringList,
    Init: flag,
    Annotations: labels,
    Mounts: z.array(mount),
  })
  .exactPartial()

/** A container's settings for one network. */
export const endpointSettings = z
  .looseObject({
    IPAMConfig: z
      .looseObject({ IPv4Address: text, IPv6Address: text, LinkLocalIPs: stringList })
      .exactPartial(),
    Links: stringList,
    Aliases: stringList,
    MacAddress: text,
    DriverOpts: labels,
    GwPriority: integer,
  })
  .exactPartial()

const stringSet = z.record(text, z.looseObject({}))

/** `POST /containers/create`. */
export const containerBody = z
  .looseObject({
    Hostname: text,
    Domainname: text,
    User: text,
    AttachStdin: flag,
    AttachStdout: flag,
    AttachStderr: flag,
    ExposedPorts: stringSet,
    Tty: flag,
    OpenStdin: flag,
    StdinOnce: flag,
    Env: stringList,
    Cmd: stringOrList,
    Healthcheck: healthcheck,
    ArgsEscaped: flag,
    Image: text,
    Volumes: stringSet,
    WorkingDir: text,
    Entrypoint: stringOrList,
    NetworkDisabled: flag,
    MacAddress: text,
    OnBuild: stringList,
    Labels: labels,
    StopSignal: text,
    StopTimeout: integer,
    Shell: stringList,
    HostConfig: hostConfig,
    NetworkingConfig: z
      .looseObject({ EndpointsConfig: z.record(text, endpointSettings) })
      .exactPartial(),
  })
  .exactPartial()

/** The body as the client sent it. Omitted fields take Docker's defaults. */
export type ContainerBody = z.output<typeof containerBody>
/** The host-specific settings of a container. */
export type HostConfig = z.output<typeof hostConfig>

/** `POST /containers/{id}/update`. */
export const updateBody = z
  .looseObject({ ...resources, RestartPolicy: restartPolicy })
  .exactPartial()
