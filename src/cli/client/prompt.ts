/** Reads answers and secrets from the user's terminal. */
import { createInterface } from 'node:readline'
import { text as readAll } from 'node:stream/consumers'
import { CommandError } from '../parser/command.ts'
import type { CommandContext } from '../parser/command.ts'

const CTRL_C = '\u0003'

/** Reads a line from the terminal. The result is empty if the input ends first. */
export async function promptLine({ console }: CommandContext, prompt: string): Promise<string> {
  console.writeError(prompt)
  const lines = createInterface({ input: process.stdin, terminal: false })
  try {
    for await (const line of lines) return line.trim()
    return ''
  } finally {
    lines.close()
  }
}

/** Reads a key from a terminal prompt or from piped input. */
export async function readKey(context: CommandContext, prompt: string): Promise<string> {
  const { stdin } = process
  return (stdin.isTTY ? await promptHidden(context, prompt) : await readAll(stdin)).trim()
}

/** Reads a line from the terminal without echoing it. */
async function promptHidden({ console }: CommandContext, prompt: string): Promise<string> {
  const { stdin } = process
  stdin.setRawMode(true)
  console.writeError(prompt)
  try {
    let line = ''
    for await (const chunk of stdin.setEncoding('utf8') as AsyncIterable<string>) {
      for (const character of chunk) {
        if (character === '\r' || character === '\n') return line
        if (character === CTRL_C) throw new CommandError('interrupted', { exitCode: 130 })
        line = character === '\u007F' ? line.slice(0, -1) : line + character
      }
    }
    return line
  } finally {
    stdin.setRawMode(false)
    console.writeError('\n')
  }
}
