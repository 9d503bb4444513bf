/** Converts a container's `Devices` and `DeviceRequests` to one list. */
import { SwarmError } from '../../../base/errors.ts'
import { FULL_ACCESS, cdiDevice, type DeviceMapping } from '../../../store/specs/device-options.ts'
import { requestedDevices } from '../../../store/specs/device-requests.ts'
import type { HostConfig } from './container-body.ts'

type RequestJson = NonNullable<HostConfig['DeviceRequests']>[number]

/** @throws INVALID_ARGUMENT */
export function toDevices({
  Devices,
  DeviceRequests = [],
}: HostConfig): DeviceMapping[] | undefined {
  const paths = Devices?.map(({ PathOnHost: source = '', PathInContainer, CgroupPermissions }) => {
    return { source, target: PathInContainer || source, access: CgroupPermissions || FULL_ACCESS }
  })
  if (DeviceRequests.length === 0) return paths
  return [...(paths ?? []), ...DeviceRequests.flatMap(toNames).map(cdiDevice)]
}

/** `Capabilities` lists alternatives, and the first one that can be met applies. */
function toNames(json: RequestJson): string[] {
  const { Driver: driver, Count: count = 0, DeviceIDs: ids, Options: options } = json
  const results = (json.Capabilities?.length ? json.Capabilities : [[]]).map((capabilities) =>
    requestedDevices({ driver, count, ids, capabilities, options }),
  )
  const names = results.find((result) => typeof result !== 'string')
  if (names !== undefined) return names
  throw new SwarmError('INVALID_ARGUMENT', `DeviceRequests: ${results.join('; ')}`)
}
