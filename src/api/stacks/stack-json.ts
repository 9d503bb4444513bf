/** The bodies of `POST /skein/stacks/{name}/plan` and `…/deploy`. The dashboard imports them. */

/** Maximum size of the file, and separately of all variables together, in UTF-8. */
export const STACK_BYTES_MAX = 512 * 1024

/** The name of the posted file in messages, as in `stack.yml:12: services.web: …`. */
export const POSTED_FILE = 'stack.yml'

export interface StackRequestJson {
  /** The text of the stack file. */
  readonly Content: string
  /** Replaces the shell's environment and `.env`. */
  readonly Variables?: Readonly<Record<string, string>>
  /** Whether to remove the stack's services that are not in the file. */
  readonly Prune?: boolean
  /** Whether to read the file as `skein deploy` does, instead of by Swarm's rules. */
  readonly Compose?: boolean
}

/** A line of a deployment's progress. A failure ends the stream with `{"error"}` instead. */
export type DeployLineJson =
  | { readonly status: string }
  | { readonly warning: string }
  | { readonly status: string; readonly done: true }
