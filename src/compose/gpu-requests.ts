/**
 * Converts the three ways in which a Compose file asks for GPUs to CDI names in `devices`. The
 * values are checked here and not in the service's schema, because `stack deploy` ignores them.
 * Source: compose-spec `05-services.md` ("gpus"), `deploy.md` ("devices").
 */
import * as z from 'zod'
import {
  parseDeviceCount,
  requestedDevices,
  type DeviceRequest,
} from '../store/specs/device-requests.ts'
import { RUNTIME_LABEL } from '../store/specs/run-options.ts'
import { PathError, type Path } from './errors.ts'
import { describeIssue, labels, mapping, parsedString, stringList, text } from './fields.ts'
import type { Service } from './schema.ts'

const requestList = z.array(
  mapping({
    driver: text,
    count: parsedString(parseDeviceCount),
    device_ids: stringList,
    capabilities: stringList,
    options: labels,
  }),
)

/** NVIDIA's runtime reads the GPUs of a container from this variable. */
const VISIBLE_DEVICES = 'NVIDIA_VISIBLE_DEVICES'

/** @throws PathError */
export function withGpuDevices(service: Service, path: Path): Service {
  const { runtime, ...withoutRuntime } = service
  const { gpus, deploy = {}, devices = [] } = service
  const reserved = deploy.resources?.reservations?.devices
  // With the label, the user asks for a runtime that the nodes really have under this name.
  const replacesRuntime = runtime === 'nvidia' && deploy.labels?.[RUNTIME_LABEL] !== runtime
  const names = [
    ...parseGpus(gpus, [...path, 'gpus']),
    ...parseRequests(reserved, [...path, 'deploy', 'resources', 'reservations', 'devices']),
  ]
  const hasChosen =
    (gpus ?? reserved) !== undefined || devices.some((name) => name.startsWith('nvidia.com/'))
  if (replacesRuntime && !hasChosen) names.push(...visibleDevices(service, path))
  return {
    ...(replacesRuntime ? withoutRuntime : service),
    ...(names.length > 0 && { devices: [...new Set([...devices, ...names])] }),
  }
}

function parseGpus(value: unknown, path: Path): string[] {
  if (typeof value !== 'string') return parseRequests(value, path)
  return namesOf({ count: parseDeviceCount(value) }, path)
}

function parseRequests(value: unknown, path: Path): string[] {
  const { data = [], error } = requestList.safeParse(value ?? [])
  const [issue] = error?.issues ?? []
  if (issue !== undefined) {
    const keys = issue.path.filter((key) => typeof key !== 'symbol')
    throw new PathError([...path, ...keys], describeIssue(issue))
  }
  return data.flatMap((item, index) => namesOf({ ...item, ids: item.device_ids }, [...path, index]))
}

/** The default is `all`, which CUDA images set themselves. */
function visibleDevices({ environment }: Service, path: Path): string[] {
  const value = environment?.[VISIBLE_DEVICES] ?? 'all'
  if (['', 'none', 'void'].includes(value)) return []
  return namesOf({ ids: [value] }, [...path, 'environment', VISIBLE_DEVICES])
}

function namesOf(request: DeviceRequest, path: Path): string[] {
  const names = requestedDevices(request)
  if (typeof names === 'string') throw new PathError(path, names)
  return names
}
