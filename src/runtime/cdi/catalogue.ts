/** The CDI devices that a node's spec files defined at one moment. */
import { nameList } from '../../base/wording.ts'
import type { DeviceEdits } from './device-edits.ts'
import { resolveEdits } from './resolve-edits.ts'
import type { CdiDevice, ContainerEdits } from './spec-file.ts'

interface Contents {
  readonly directories: readonly string[]
  /** The definitions of each name in the last directory that has any. */
  readonly devices: ReadonlyMap<string, readonly CdiDevice[]>
  /** Describes each file or directory that could not be read. */
  readonly problems: readonly string[]
}

export class Catalogue {
  readonly #contents: Contents

  constructor(contents: Contents) {
    this.#contents = contents
  }

  get problems(): readonly string[] {
    return this.#contents.problems
  }

  defines(name: string): boolean {
    return this.#contents.devices.has(name)
  }

  /** Returns the combined edits of the named devices, or the reason why they cannot be used. */
  async editsFor(names: readonly string[]): Promise<DeviceEdits | string> {
    const all = new Set<ContainerEdits>()
    const files = new Set<string>()
    for (const name of names) {
      const [device, rival] = this.#contents.devices.get(name) ?? []
      if (device === undefined) return `device ${name}: ${undefinedText(this.#contents)}`
      if (rival !== undefined) {
        return `device ${name}: both ${device.file} and ${rival.file} define it; remove one definition`
      }
      files.add(device.file)
      for (const edits of device.edits) {
        if (typeof edits === 'string') return `device ${name}: ${device.file}: ${edits}`
        all.add(edits)
      }
    }
    const resolved = await resolveEdits([...all])
    if (typeof resolved !== 'string') return resolved
    const advice = `check that the driver is loaded, and regenerate ${[...files].join(', ')}`
    return `device ${names.join(', ')}: ${resolved}; ${advice}`
  }
}

function undefinedText({ directories, devices, problems }: Contents): string {
  const advice =
    devices.size > 0
      ? `this node has ${nameList([...devices.keys()])}`
      : `create one with the vendor's tool, such as "nvidia-ctk cdi generate"`
  return [`no CDI spec in ${directories.join(' or ')} defines it`, advice, ...problems].join('; ')
}
