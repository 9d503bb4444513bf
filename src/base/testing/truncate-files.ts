import { globSync, statSync, truncateSync } from 'node:fs'
import { assert } from '../assert.ts'

/** Shortens every file that matches `pattern` to a fraction of its size. */
export function truncateFiles(pattern: string, fraction = 0.5): void {
  const paths = globSync(pattern).filter((path) => statSync(path).isFile())
  assert(paths.length > 0, `a file matches ${pattern}`)
  for (const path of paths) truncateSync(path, Math.floor(statSync(path).size * fraction))
}
