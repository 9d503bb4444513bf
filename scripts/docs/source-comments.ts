/** Reads the comments that describe limits, problems and metrics at their declarations. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/** The text of each file that matches, in the order of their paths. Test code is left out. */
export function readSources(root: string, patterns: string | readonly string[]): string[] {
  return globSync(patterns, { cwd: root })
    .filter((path) => !/\.test\.ts$|\/testing\/|\/testdata\//.test(path))
    .toSorted()
    .map((path) => readFileSync(join(root, path), 'utf8'))
}

/** Joins the lines of a comment, without their leading `*` or `//`. */
export function commentText(comment: string): string {
  return comment
    .split('\n')
    .map((line) => line.replace(/^\s*(?:\*|\/\/)?/, '').trim())
    .join(' ')
    .trim()
}
