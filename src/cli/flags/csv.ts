/** Parses the comma-separated values that some Docker flags take. */

/**
 * Splits a line into fields. A quoted field may contain commas: `a,"b=c,d"`. Returns undefined if
 * the quotes are unbalanced.
 */
export function parseCsvLine(line: string): readonly string[] | undefined {
  const fields: string[] = []
  const field = /(?:"((?:[^"]|"")*)"|([^",]*))(,|$)/y
  for (;;) {
    const match = field.exec(line)
    if (match === null) return undefined
    const [, quoted, bare = '', end] = match
    fields.push(quoted?.replaceAll('""', '"') ?? bare)
    if (end === '') return fields
  }
}
