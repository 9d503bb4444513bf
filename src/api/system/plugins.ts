/** The drivers that every node has, as listed by `info` and in the node description. */

export const PLUGINS: Readonly<Record<string, readonly string[]>> = {
  Log: ['json-file', 'local'],
  Network: ['bridge', 'host', 'null', 'overlay'],
  Volume: ['local'],
}

/** The log drivers of this release. Nodes on earlier releases lack `journald`. */
export const LOG_DRIVERS: readonly string[] = ['journald', 'json-file', 'local']
