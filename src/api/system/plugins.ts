/** The drivers that every node has, as listed by `info` and in the node description. */

export const PLUGINS: Readonly<Record<string, readonly string[]>> = {
  Log: ['json-file', 'local'],
  Network: ['bridge', 'host', 'null', 'overlay'],
  Volume: ['local'],
}
