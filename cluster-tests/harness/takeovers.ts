/** Takeovers in a pair without daemons, after each of which node `a` keeps its volume. */
import { readFileSync } from 'node:fs'
import type { TestPair } from '../../src/features/volume-copies/testing/test-pair.ts'

/** `a` runs the task and writes `rows`, which `b` then takes over without. */
export async function loseRows(pair: TestPair, rows: string): Promise<void> {
  const { a, b, disks } = pair
  if (!a.local.isPrimary) {
    pair.disconnect()
    await a.run()
    await pair.connect()
  }
  pair.disconnect()
  disks.write('a/db/rows', rows)
  await b.run()
  await pair.connect()
}

/** Returns the rows in the kept volumes of `a`, oldest first. */
export function keptRows({ a, disks }: TestPair): string[] {
  return (a.copy.keptAs ?? []).map((name) => readFileSync(disks.path(`a/${name}/rows`), 'utf8'))
}
