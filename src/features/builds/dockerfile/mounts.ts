/**
 * Reads and writes the `--mount` flag of RUN. Buildah 1.28 rejects relative targets and uses the ID
 * of a cache as a path, so a mount is passed on in a normal form.
 */
import { hash } from 'node:crypto'
import { posix } from 'node:path'
import { dockerfileError } from './instructions.ts'
import { splitAssignment } from './variables.ts'

/** The options of a mount by their main names. `type` is always set, and comes first. */
export type Mount = ReadonlyMap<string, string>

const ALIASES: ReadonlyMap<string, string> = new Map([
  ['src', 'source'],
  ['dst', 'target'],
  ['destination', 'target'],
  ['readonly', 'ro'],
  ['readwrite', 'rw'],
])
const CACHE_ID_DIGITS = 32

/** `text` has its variables expanded. @throws INVALID_ARGUMENT */
export function parseMount(text: string, workingDirectory: string, line: number): Mount {
  const mount = new Map([['type', 'bind']])
  for (const [written, value = ''] of text.split(',').map(splitAssignment)) {
    const name = written.toLowerCase()
    mount.set(ALIASES.get(name) ?? name, name === 'type' ? value.toLowerCase() : value)
  }
  const target = mount.get('target') ?? ''
  if (target !== '') mount.set('target', posix.resolve(workingDirectory, target))
  else if (!['secret', 'ssh'].includes(mount.get('type') ?? '')) {
    throw dockerfileError(line, '--mount needs a target')
  }
  if (mount.get('type') === 'cache') {
    const id = mount.get('id') || (mount.get('target') ?? '')
    mount.set('id', hash('sha256', id).slice(0, CACHE_ID_DIGITS))
    // Only one step runs at a time, so the modes are equivalent, and Buildah lacks `private`.
    mount.delete('sharing')
  }
  return mount
}

/** Returns the whole flag. @throws INVALID_ARGUMENT */
export function formatMount(mount: Mount, line: number): string {
  const options = [...mount].map(([name, value]) => (value === '' ? name : `${name}=${value}`))
  // Buildah would interpret these characters a second time.
  const invalid = options.find((option) => /[,$"'\\\p{Cc}]/u.test(option))
  if (invalid !== undefined) {
    const reason = 'cannot contain a comma, quote, dollar sign, backslash or control character'
    throw dockerfileError(line, `the mount option ${JSON.stringify(invalid)} ${reason}`)
  }
  const text = options.join(',')
  return /\s/.test(text) ? `--mount="${text}"` : `--mount=${text}`
}
