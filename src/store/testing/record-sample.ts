/**
 * Records a sample of the data that a release stores: its log entries, their results and its
 * snapshot. Run it on a checkout of that release:
 *
 *     node src/store/testing/record-sample.ts CHECKOUT FORMAT >src/store/testing/format-FORMAT.json
 *
 * `formats.test.ts` checks the current code against these samples.
 */
import { join, resolve } from 'node:path'
import type * as Codec from '../codec.ts'
import type * as Machine from '../state-machine.ts'
import type { TransactionResult } from '../transactions/transaction.ts'
import { sampleLog } from './sample-log.ts'

/** A recorded sample. Bytes are encoded in base64. */
export interface Sample {
  readonly entries: readonly string[]
  /** One result per entry. */
  readonly results: readonly TransactionResult[]
  readonly snapshot: string
}

async function record(checkout: string, format: number): Promise<Sample> {
  const directory = join(resolve(checkout), 'src/store')
  const { encodeTransaction } = (await import(join(directory, 'codec.ts'))) as typeof Codec
  const { StoreStateMachine } = (await import(
    join(directory, 'state-machine.ts')
  )) as typeof Machine
  const entries = sampleLog(encodeTransaction, format)
  const machine = new StoreStateMachine()
  const results = machine.apply(
    entries.map((data, position) => ({ index: position + 1, term: 1, data })),
  )
  const chunks: Uint8Array[] = []
  for await (const chunk of machine.snapshot()) chunks.push(chunk)
  return {
    entries: entries.map((data) => Buffer.from(data).toString('base64')),
    results,
    snapshot: Buffer.concat(chunks).toString('base64'),
  }
}

if (import.meta.main) {
  const sample = await record(process.argv[2] ?? '.', Number(process.argv[3]))
  process.stdout.write(`${JSON.stringify(sample, undefined, 1)}\n`)
}
