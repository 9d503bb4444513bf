/**
 * Masks the values that differ between any two swarms: IDs, times, addresses, digests and machine
 * details.
 */

const MASKS: readonly (readonly [RegExp, string])[] = [
  [/\b(?!0001)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)/g, '<time>'],
  [/-----BEGIN CERTIFICATE-----[\s\S]*?-----END CERTIFICATE-----\n?/g, '<certificate>'],
  [/\bSWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}\b/g, '<token>'],
  [/\bSWMKEY-1-[\w+/]{43}/g, '<key>'],
  [/\bsha256:[0-9a-f]{64}\b/g, '<digest>'],
  [/\b[0-9a-f]{64}\b/g, '<id>'],
  [/\b[0-9a-z]{25}\b/g, '<id>'],
  [/\b\d{1,3}(?:\.\d{1,3}){3}\b/g, '<address>'],
  [/\b[0-9a-f]{2}(?::[0-9a-f]{2}){5}\b/g, '<mac>'],
  [/^Up .*(?:second|minute)s?$/, 'Up <time>'],
  // Public keys and certificate issuer names.
  [/^(?!\/containers\/|\/images\/)[A-Za-z0-9+/]{20,}={0,2}$/, '<base64>'],
  // dockerd leaks its internal gRPC error prefix, which means nothing to users.
  [/rpc error: code = \w+ desc = /, ''],
]

/** Replaces swarm-specific values in the text with placeholders. */
export function masked(text: string): string {
  return MASKS.reduce(
    (result, [pattern, name]) => result.replaceAll(withGlobalFlag(pattern), name),
    text,
  )
}

function withGlobalFlag(pattern: RegExp): RegExp {
  return pattern.global ? pattern : new RegExp(pattern, `${pattern.flags}g`)
}

/** Fields whose values depend on the machine or the time. */
const VOLATILE_FIELDS = new RegExp(
  String.raw`(?:\.Version\.Index|\.Description\.Resources\.\w+|\.(?:${[
    ...[
      'NCPU',
      'MemTotal',
      'PID',
      'Pid',
      'CgroupnsMode',
      'SandboxKey',
      'time',
      'timeNano',
      'Images',
      String.raw`Containers\w*`,
    ],
    ...['KernelVersion', 'OperatingSystem', 'OSVersion', 'Architecture', 'Arch', 'Hostname'],
    ...['DockerRootDir', 'ServerVersion', 'EngineVersion', 'GitCommit', 'GoVersion', 'BuildTime'],
    ...['HttpsProxy', 'NoProxy'],
    ...[
      'SystemTime',
      'Mountpoint',
      'LayersSize',
      'Size',
      'SharedSize',
      'VirtualSize',
      'SizeRootFs',
      'Created',
      'CgroupVersion',
    ],
    ...[
      'MemoryLimit',
      'SwapLimit',
      'PidsLimit',
      'CpuCfsPeriod',
      'CpuCfsQuota',
      'CPUShares',
      'CPUSet',
    ],
    ...['CgroupDriver', 'OomKillDisable', String.raw`KernelMemory\w*`, 'size'],
  ].join('|')}))$`,
)

/** Returns whether the field at this path is volatile, in which case only its type is compared. */
export function isVolatile(at: string): boolean {
  return VOLATILE_FIELDS.test(at)
}

/** Matches object IDs and swarm unlock keys. */
export const ID = /\b(?:[0-9a-f]{64}|[0-9a-z]{25}|SWMKEY-1-[\w+/]{43})\b/g

/** Returns the IDs in a text, in order. */
export function findIds(text: string): readonly string[] {
  return text.match(ID) ?? []
}
