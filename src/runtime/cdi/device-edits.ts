/** The edits of CDI devices, in the form that a task's plan carries. */

interface CdiMount {
  readonly source: string
  readonly destination: string
  readonly type: string
  readonly options: readonly string[]
}

export interface CdiNode {
  readonly path: string
  readonly type: 'b' | 'c'
  readonly major: number
  readonly minor: number
  readonly fileMode: number
  readonly hostPath: string
  readonly access: string
  /** By default, the container's user owns the node. */
  readonly uid?: number | undefined
  readonly gid?: number | undefined
}

/** Everything that a container's CDI devices add to it. */
export interface DeviceEdits {
  readonly env: readonly string[]
  readonly groups: readonly number[]
  readonly nodes: readonly CdiNode[]
  readonly mounts: readonly CdiMount[]
  /** The `hooks` section of `config.json`. */
  readonly hooks: Readonly<Record<string, readonly object[]>>
}
