/** Values that docker's flags take as one line of comma-separated values. */

/** Its fields, where quotes keep commas: `a,"b=c,d"`. Undefined: the quotes do not match. */
export function csvFields(line: string): readonly string[] | undefined {
  const fields: string[] = []
  const field = /(?:"((?:[^"]|"")*)"|([^",]*))(,|$)/y
  for (;;) {
    const found = field.exec(line)
    if (found === null) return undefined
    const [, quoted, bare = '', end] = found
    fields.push(quoted?.replaceAll('""', '"') ?? bare)
    if (end === '') return fields
  }
}
