/**
 * Converts Docker's device requests to CDI names. They come from `--gpus`, from Compose files and
 * from the container API.
 */
import { CDI_FORM, DEVICES_MAX, isCdiName } from './device-options.ts'

export interface DeviceRequest {
  readonly driver?: string | undefined
  /** A number of devices, or {@link ALL_DEVICES}. The default is all, unless there are `ids`. */
  readonly count?: number | undefined
  readonly ids?: readonly string[] | undefined
  readonly capabilities?: readonly string[] | undefined
  readonly options?: object | undefined
}

export const ALL_DEVICES = -1

/** The kinds under which the vendors' tools list GPUs, by index and as `all`. */
const GPU_KINDS: ReadonlyMap<string, string> = new Map([
  ['nvidia', 'nvidia.com/gpu'],
  ['amd', 'amd.com/gpu'],
])

/** A CDI spec provides the whole driver, so it satisfies all of these. */
const GPU_CAPABILITIES: ReadonlySet<string> = new Set([
  ...GPU_KINDS.keys(),
  ...'gpu all compat32 compute display graphics ngx utility video'.split(' '),
])

const NAME_ADVICE = `pass the device by its path or its CDI name (${CDI_FORM})`

/** Parses `all` or a number. Returns NaN for any other text. */
export function parseDeviceCount(text: string): number {
  if (text.trim().toLowerCase() === 'all') return ALL_DEVICES
  return /^(?:-1|\d+)$/.test(text.trim()) ? Number(text) : NaN
}

/** Returns the CDI names of the requested devices, or the problem with the request. */
export function requestedDevices(request: DeviceRequest): string[] | string {
  const { ids = [], count = ids.length > 0 ? 0 : ALL_DEVICES, options = {} } = request
  if (!(count >= ALL_DEVICES && count <= DEVICES_MAX)) {
    return `the count must be "all" or a number up to ${DEVICES_MAX}`
  }
  if (count !== 0 && ids.length > 0) return 'a request can have a count or device IDs, but not both'
  if (Object.keys(options).length > 0) return 'CDI devices have no driver options; remove them'
  // NVIDIA's runtime also accepts several IDs in one string.
  const listed = ids.flatMap((id) => id.split(',')).map((id) => id.trim())
  if (request.driver === 'cdi' && listed.length === 0) {
    return `the driver "cdi" needs device IDs of the form ${CDI_FORM}`
  }
  const names =
    request.driver === 'cdi' ? listed : gpuNames(request, [...listed, ...firstIds(count)])
  if (typeof names === 'string') return names
  const invalid = names.find((name) => !isCdiName(name))
  return invalid === undefined ? names : `"${invalid}" is not a valid CDI name (${CDI_FORM})`
}

/** As in Docker, a count selects the first GPUs. */
function firstIds(count: number): string[] {
  return count === ALL_DEVICES ? ['all'] : Array.from({ length: count }, (_, index) => `${index}`)
}

function gpuNames(
  { driver, capabilities = [] }: DeviceRequest,
  ids: readonly string[],
): string[] | string {
  const vendor = driver || (capabilities.find((name) => GPU_KINDS.has(name)) ?? 'nvidia')
  const kind = GPU_KINDS.get(vendor)
  if (kind === undefined) return `the driver "${vendor}" is not nvidia, amd or cdi; ${NAME_ADVICE}`
  const unknown = capabilities.find((name) => !GPU_CAPABILITIES.has(name))
  if (unknown !== undefined) return `"${unknown}" is not a capability of a GPU; ${NAME_ADVICE}`
  return ids.map((id) => (isCdiName(id) ? id : `${kind}=${id}`))
}
