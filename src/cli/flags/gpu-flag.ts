/** Parses `--gpus`, which has the syntax of `docker run --gpus`. */
import { parseDeviceCount, requestedDevices } from '../../store/specs/device-requests.ts'
import { invalidFlag } from '../parser/command.ts'
import { parseCsvLine } from './mount.ts'

const KEYS: ReadonlySet<string> = new Set(['capabilities', 'count', 'device', 'driver'])
const FORM = `must be "all", a number, or fields such as device=0 or '"device=0,2"'`

function parseFields(text: string): ReadonlyMap<string, string> {
  const parts = parseCsvLine(text)
  if (parts === undefined || text === '') throw invalidFlag('gpus', text, FORM)
  const fields = new Map<string, string>()
  for (const part of parts) {
    const [, key = 'count', value = part] = /^(\w+)=(.*)$/.exec(part) ?? []
    if (!KEYS.has(key) || fields.has(key)) throw invalidFlag('gpus', text, FORM)
    fields.set(key, value)
  }
  return fields
}

/** Returns the CDI names that one value of the flag selects. @throws CommandError */
export function parseGpus(text: string): string[] {
  const fields = parseFields(text)
  // Without the quotes, the second ID in `device=1,0` reads as a count.
  if (fields.has('device') && fields.has('count')) throw invalidFlag('gpus', text, FORM)
  const names = requestedDevices({
    driver: fields.get('driver'),
    count: fields.has('device') ? 0 : parseDeviceCount(fields.get('count') ?? '1'),
    ids: fields.get('device')?.split(','),
    capabilities: fields.get('capabilities')?.split(','),
  })
  if (typeof names === 'string') throw invalidFlag('gpus', text, names)
  return names
}
