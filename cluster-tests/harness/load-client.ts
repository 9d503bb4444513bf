/**
 * Generates load from a separate process, so that it can run in another network namespace. The
 * arguments are `HOST PORT` and the options as JSON. It prints one line once it has started, and
 * prints its report as JSON on SIGTERM. {@link startLoad} starts it.
 */
import { Load, type LoadOptions } from './load.ts'

const [host = '', port = '', options = '{}'] = process.argv.slice(2)
const load = new Load(host, Number(port), JSON.parse(options) as LoadOptions)
process.once('SIGTERM', () => void printReport())
process.stdout.write('asking\n')

async function printReport(): Promise<void> {
  const text = JSON.stringify(await load.stop())
  process.stdout.write(text, () => process.exit())
}
