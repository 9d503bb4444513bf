/** The bodies of the routes under `/skein/stacks`. The dashboard imports them. */

/**
 * Maximum size of the file, and separately of all variables together, in UTF-8.
 * @limit deployments Stack file that is uploaded to the API or the dashboard.
 */
export const STACK_BYTES_MAX = 512 * 1024

/** The name of the posted file in messages, as in `stack.yml:12: services.web: …`. */
export const POSTED_FILE = 'stack.yml'

/**
 * The variable that replaces the hidden values in a stack's definition. It is set only together
 * with `Base`, so a definition that is deployed without that is refused instead of losing them.
 */
export const UNCHANGED_VARIABLE = 'UNCHANGED'

export interface StackRequestJson {
  /** The text of the stack file. */
  readonly Content: string
  /** Replaces the shell's environment and `.env`. */
  readonly Variables?: Readonly<Record<string, string>>
  /** Whether to remove the stack's services that are not in the file. */
  readonly Prune?: boolean
  /** Whether to read the file as `skein deploy` does, instead of by Swarm's rules. */
  readonly Compose?: boolean
  /**
   * The text of the stack's definition, of which `Content` is an edited copy. Only the differences
   * between the two are applied to the running services.
   */
  readonly Base?: string
}

/** A running stack, described for editing. */
export interface StackDefinitionJson {
  /** A stack file in JSON, with `${UNCHANGED?}` for each variable's value and volume's password. */
  readonly Content: string
  /** The settings that the file does not show. */
  readonly Omitted: readonly { readonly Service: string; readonly Settings: readonly string[] }[]
  /** Whether the stack was deployed with Compose rules. The file always follows Swarm's. */
  readonly Compose: boolean
}

/** A line of a deployment's progress. A failure ends the stream with `{"error"}` instead. */
export type DeployLineJson =
  | { readonly status: string }
  | { readonly warning: string }
  | { readonly status: string; readonly done: true }
