/** Says who has a port of this host, for error messages. */

export interface NumberedPort {
  readonly protocol: string
  readonly port: number
}

/** Returns a noun phrase such as `nginx (process 812)`, or undefined if the holder is unknown. */
export type PortHolderOf = (port: NumberedPort) => Promise<string | undefined>

/** Introduces the part of an exit's error that names the holder of a port. */
export const PORT_CONFLICT = 'port conflict: '

/** Returns that part of a task's error, if it has one. */
export function portConflictIn(err = ''): string | undefined {
  return err.includes(PORT_CONFLICT) ? err.slice(err.indexOf(PORT_CONFLICT)) : undefined
}
