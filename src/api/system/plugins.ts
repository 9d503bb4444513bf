/** Drivers that every node has, as `info` and the description of a node list them. */

export const PLUGINS: Readonly<Record<string, readonly string[]>> = {
  Log: ['json-file', 'local'],
  Network: ['bridge', 'host', 'null', 'overlay'],
  Volume: ['local'],
}
