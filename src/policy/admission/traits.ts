/**
 * The description of a workload that admission rules see. Services, containers, exec processes and
 * builds are all reduced to a list of traits, so each rule is written once (`rules.ts`).
 */

export type Limit = 'memory' | 'cpus' | 'pids'

/** A property of a workload that some rule may forbid. `field` is where the user set it. */
export type Trait = { readonly field: string } & (
  | { readonly type: 'image'; readonly reference: string }
  | { readonly type: 'capability'; readonly name: string }
  | { readonly type: 'missing-limit'; readonly limit: Limit }
  /** `path` is undefined if the mount can expose any file. */
  | { readonly type: 'host-path'; readonly path: string | undefined; readonly subject: string }
  /** `subject` completes the sentence "… is not allowed". */
  | {
      readonly type: 'privilege' | 'device' | 'host-network' | 'root-user'
      readonly subject: string
      /** Replaces the rule's usual advice. */
      readonly advice?: string
    }
)

/** Privileged mode includes what the rules for devices and capabilities forbid. */
export function privilegedTraits(field: string): Trait[] {
  return [
    { type: 'privilege', field, subject: 'privileged mode' },
    { type: 'device', field, subject: 'privileged mode, which includes every device,' },
    { type: 'capability', field, name: 'ALL' },
  ]
}
