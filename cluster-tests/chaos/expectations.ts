/**
 * What the swarm must contain, given the answers to the commands so far. A command that succeeded
 * has taken effect. One that failed or timed out may or may not have.
 */

export type Setting = 'version' | 'replicas' | 'secret'

export class Expectations {
  /** The names of the empty services that were created just before a fault, and acknowledged. */
  readonly markers = new Set<string>()
  /** The possible values of each service's settings. A setting without an entry can have any. */
  readonly #services = new Map<string, Map<Setting, Set<string>>>()

  record(service: string, setting: Setting, value: string, isAcknowledged: boolean): void {
    // A new version replaces any update that could still be rolled back.
    if (isAcknowledged && setting === 'version' && !this.#services.has(service)) this.track(service)
    const settings = this.#services.get(service)
    if (isAcknowledged) settings?.set(setting, new Set([value]))
    else settings?.get(setting)?.add(value)
  }

  track(service: string): void {
    this.#services.set(service, new Map())
  }

  /** Expects nothing until the next version, because the service may return to an earlier spec. */
  forget(service: string): void {
    this.#services.delete(service)
  }

  /** Describes the mismatch, if the setting cannot have this value. */
  check(service: string, setting: Setting, value: string): string[] {
    const possible = this.#services.get(service)?.get(setting)
    if (possible === undefined || possible.has(value)) return []
    return [`${service} has ${setting} "${value}" instead of "${[...possible].join('" or "')}"`]
  }
}
