/** Identifies a value in a YAML or JSON document. */

/** The path from the root of a file to a value: `['services', 'web', 'ports', 0]`. */
export type Path = readonly (string | number)[]

/** Formats a path: `services.web.ports[0]`. */
export function formatPath(path: Path): string {
  const parts = path.map((part) => (typeof part === 'number' ? `[${part}]` : `.${part}`))
  return parts.join('').replace(/^\./, '')
}

/**
 * An error raised by code that knows only the path of a value. The loader adds the file and line.
 */
export class PathError extends Error {
  override readonly name = 'PathError'
  readonly path: Path

  constructor(path: Path, message: string) {
    super(message)
    this.path = path
  }
}
