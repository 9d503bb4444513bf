/** The child process of a `CliSession`. It runs the CLI's entry module once for each message. */
import { pathToFileURL } from 'node:url'

const [node = '', , main = ''] = process.argv
let runs = 0
let output = { stdout: '', stderr: '' }

for (const name of ['stdout', 'stderr'] as const) {
  // Lift the listener limit, because every run adds its own error listener.
  process[name].setMaxListeners(0)
  process[name].write = (chunk: string | Uint8Array): boolean => {
    output[name] += Buffer.from(chunk).toString()
    return true
  }
}

async function run(args: readonly string[]): Promise<void> {
  output = { stdout: '', stderr: '' }
  process.argv = [node, main, ...args]
  runs += 1
  // The query string makes Node evaluate the entry module again. The modules that it imports stay
  // loaded.
  const url = `${pathToFileURL(main).href}?run=${runs}`
  // Earlier releases have finished by the time that the import resolves.
  const entry = (await import(url)) as { readonly finished?: Promise<void> }
  await entry.finished
  process.send?.({ code: process.exitCode, ...output })
}

// An unhandled rejection ends this process, and the session reports the exit.
process.on('message', (args: readonly string[]) => void run(args))
