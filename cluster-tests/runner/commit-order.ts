/** Shuffles test files in a way that depends on the commit, so that a run can be repeated. */
import { spawnSync } from 'node:child_process'
import { hash } from 'node:crypto'

export function shuffle(files: readonly string[], seed: string): string[] {
  const ranked = files.map((file) => ({ file, rank: hash('sha256', `${seed} ${file}`) }))
  return ranked.toSorted((a, b) => (a.rank < b.rank ? -1 : 1)).map(({ file }) => file)
}

/**
 * Identifies the commit by its files, so that rewording or merging it keeps the order. Outside a
 * clone the result is empty, which is a valid seed too.
 */
export function commitSeed(): string {
  const { status, stdout } = spawnSync('git', ['rev-parse', 'HEAD^{tree}'], { encoding: 'utf8' })
  return status === 0 ? stdout.trim() : ''
}
