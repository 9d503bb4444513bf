/**
 * The body of `POST /containers/create`, and what container it asks for. Each member is obeyed,
 * refused with a reason (`container-validation.ts`), or one of those that change nothing:
 * - `AttachStdin`, `AttachStdout`, `AttachStderr`, `ContainerIDFile`, `ConsoleSize`: the client's
 *   own business;
 * - `ArgsEscaped`, `CpuCount`, `CpuPercent`, `IOMaximumIOps`, `IOMaximumBandwidth`: of Windows;
 * - `OnBuild`, `Shell`: of images.
 * Source: Docker Engine API 1.50, `ContainerConfig`, `HostConfig`, `NetworkingConfig`.
 */
import { z } from 'zod'
import { healthcheck, mount, ulimit } from '../../services/container-spec-schema.ts'
import { integer, labels, texts } from '../../http/schema-fields.ts'

const text = z.string()
const flag = z.boolean()
/** A list whose only element may stand alone. */
const words = z.union([text, texts])
const devices = z.array(
  z.looseObject({ Path: text, Rate: integer, Weight: integer }).exactPartial(),
)

/** Also what `POST /containers/{id}/update` takes. */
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
  DeviceCgroupRules: texts,
  DeviceRequests: z.array(z.looseObject({ Driver: text }).exactPartial()),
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
    Binds: texts,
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
    VolumesFrom: texts,
    ConsoleSize: z.array(integer),
    CapAdd: words,
    CapDrop: words,
    CgroupnsMode: text,
    Dns: texts,
    DnsOptions: texts,
    DnsSearch: texts,
    ExtraHosts: texts,
    GroupAdd: texts,
    IpcMode: text,
    Cgroup: text,
    Links: texts,
    OomScoreAdj: integer,
    PidMode: text,
    Privileged: flag,
    PublishAllPorts: flag,
    ReadonlyRootfs: flag,
    SecurityOpt: texts,
    StorageOpt: labels,
    Tmpfs: labels,
    UTSMode: text,
    UsernsMode: text,
    ShmSize: integer,
    Sysctls: labels,
    Runtime: text,
    Isolation: text,
    MaskedPaths: texts,
    ReadonlyPaths: texts,
    Init: flag,
    Annotations: labels,
    Mounts: z.array(mount),
  })
  .exactPartial()

/** A place on a network. */
export const endpointSettings = z
  .looseObject({
    IPAMConfig: z
      .looseObject({ IPv4Address: text, IPv6Address: text, LinkLocalIPs: texts })
      .exactPartial(),
    Links: texts,
    Aliases: texts,
    MacAddress: text,
    DriverOpts: labels,
    GwPriority: integer,
  })
  .exactPartial()

const anything = z.record(text, z.looseObject({}))

/** `POST /containers/create`. */
export const containerBody = z
  .looseObject({
    Hostname: text,
    Domainname: text,
    User: text,
    AttachStdin: flag,
    AttachStdout: flag,
    AttachStderr: flag,
    ExposedPorts: anything,
    Tty: flag,
    OpenStdin: flag,
    StdinOnce: flag,
    Env: texts,
    Cmd: words,
    Healthcheck: healthcheck,
    ArgsEscaped: flag,
    Image: text,
    Volumes: anything,
    WorkingDir: text,
    Entrypoint: words,
    NetworkDisabled: flag,
    MacAddress: text,
    OnBuild: texts,
    Labels: labels,
    StopSignal: text,
    StopTimeout: integer,
    Shell: texts,
    HostConfig: hostConfig,
    NetworkingConfig: z
      .looseObject({ EndpointsConfig: z.record(text, endpointSettings) })
      .exactPartial(),
  })
  .exactPartial()

/** What a client gives; absent members are as Docker has them. */
export type ContainerBody = z.output<typeof containerBody>
/** How it is to run on this node. */
export type HostConfig = z.output<typeof hostConfig>

/** `POST /containers/{id}/update`. */
export const updateBody = z
  .looseObject({ ...resources, RestartPolicy: restartPolicy })
  .exactPartial()
