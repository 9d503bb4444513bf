/** Reads answers and secrets from the user's terminal. */
import { on } from 'node:events'
import { CREDENTIAL_BYTES_MAX } from '../../base/bounded-read.ts'
import { CommandError, type CommandContext } from '../parser/command.ts'
import { readInput } from './input.ts'

const CTRL_C = '\u0003'
const CTRL_D = '\u0004'
const BACKSPACE = '\u007F'

/** Reads a line from the terminal. */
export async function promptLine({ console }: CommandContext, prompt: string): Promise<string> {
  console.writeError(prompt)
  return (await readLine()).trim()
}

/** Reads a key from a terminal prompt or from piped input. */
export async function readKey(context: CommandContext, prompt: string): Promise<string> {
  if (process.stdin.isTTY) return (await promptHidden(context, prompt)).trim()
  return (await readInput('key', '-', CREDENTIAL_BYTES_MAX)).toString().trim()
}

/** Reads a line from the terminal without echoing it. */
export async function promptHidden({ console }: CommandContext, prompt: string): Promise<string> {
  process.stdin.setRawMode(true)
  console.writeError(prompt)
  try {
    return await readLine()
  } finally {
    process.stdin.setRawMode(false)
    console.writeError('\n')
  }
}

/** Leaves standard input open for the next prompt. Editing keys arrive only in raw mode. */
async function readLine(): Promise<string> {
  const { stdin } = process
  const chunks = on(stdin.setEncoding('utf8').resume(), 'data', { close: ['end'] })
  const line: string[] = []
  try {
    for await (const [chunk] of chunks as AsyncIterable<[string]>) {
      for (const character of chunk) {
        if (['\r', '\n', CTRL_D].includes(character)) return line.join('')
        if (character === CTRL_C) throw new CommandError('interrupted', { exitCode: 130 })
        if (character === BACKSPACE) line.pop()
        else line.push(character)
      }
    }
    return line.join('')
  } finally {
    stdin.pause()
  }
}
