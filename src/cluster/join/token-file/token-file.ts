/**
 * Reads the file of `--join-token-file`: a join token and any number of addresses, or the output of
 * `swarm join-token`. Errors name a line but never quote it, because read-only users see them.
 */
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { readAtMost } from '../../../base/bounded-read.ts'
import { ignoreErrno, invalidArgument, isSwarmError } from '../../../base/errors.ts'
import { detectUtf16 } from '../../../formats/utf16.ts'
import { parseJoinToken } from '../../../identity/join-token.ts'
import { formatHostPort, parseHostPort } from '../../../mesh/addresses.ts'

const FILE_BYTES_MAX = 64 * 1024
/** @limit nodes Addresses in a token file. They are all dialled concurrently. */
const ADDRESSES_MAX = 16
const READABLE_BY_OTHERS = 0o044

const TOKEN = /SWMTKN/i
const COMMAND = /^(?:\$\s+)?(?:sudo\s+)?(?:skein|docker)\s+swarm\s+join\s/
/** The sentences that `swarm init` and `swarm join-token` print around the command. */
const SENTENCE = /^[A-Z]\p{L}*(?:\s+\S+){3,}[.:]$/u

export interface TokenFile {
  readonly token: string
  /** Each is `host:port`. */
  readonly addresses: readonly string[]
}

/** @throws INVALID_ARGUMENT, or a system error */
export async function readTokenFile(
  path: string,
): Promise<TokenFile & { readonly isExposed: boolean }> {
  const status = await stat(path).catch(ignoreErrno('ENOENT'))
  if (status === undefined) throw invalidArgument('the file does not exist')
  // Opening a named pipe would block.
  if (!status.isFile()) throw invalidArgument('it is not a regular file')
  const bytes = await readAtMost(createReadStream(path), FILE_BYTES_MAX, 'the file')
  return { ...parseTokenFile(bytes), isExposed: (status.mode & READABLE_BY_OTHERS) !== 0 }
}

/** @throws INVALID_ARGUMENT */
export function parseTokenFile(bytes: Uint8Array): TokenFile {
  const text = new TextDecoder(detectUtf16(bytes) ?? 'utf-8').decode(bytes)
  const words = text
    .split(/\r\n?|\n/)
    .flatMap((line, index) => wordsOf(line).map((word) => ({ word, line: index + 1 })))
  const tokens = words.filter(({ word }) => TOKEN.test(word))
  const [token, other] = new Set(tokens.map((found) => parseAt(found, checkToken)))
  if (token === undefined) {
    throw invalidArgument('the file contains no join token; get one with skein swarm join-token')
  }
  if (other !== undefined) throw invalidArgument('the file contains several join tokens; keep one')
  const rest = words.filter(({ word }) => !TOKEN.test(word))
  const addresses = [...new Set(rest.map((found) => parseAt(found, parseAddress)))]
  if (addresses.length > ADDRESSES_MAX) {
    throw invalidArgument(
      `the file has ${addresses.length} addresses; the limit is ${ADDRESSES_MAX}`,
    )
  }
  return { token, addresses }
}

function wordsOf(line: string): readonly string[] {
  const content = line.replace(/(?:^|\s)#.*/s, '').trim()
  if (SENTENCE.test(content) && !TOKEN.test(content)) return []
  return content
    .replace(COMMAND, '')
    .split(/[\s,"'\u2018\u2019\u201C\u201D\\\u200B]|--token\b=?/)
    .filter((word) => word !== '')
}

function parseAt(
  { word, line }: { readonly word: string; readonly line: number },
  parse: (word: string) => string,
): string {
  try {
    return parse(word)
  } catch (error) {
    if (!isSwarmError(error)) throw error
    throw invalidArgument(`line ${line}: ${error.message}`)
  }
}

function checkToken(word: string): string {
  if (!word.startsWith('SWMTKN-1-')) throw invalidArgument('a join token starts with SWMTKN-1-')
  parseJoinToken(word)
  return word
}

function parseAddress(word: string): string {
  // `swarm init --autolock` prints the key. As a host name, it would reach DNS and the log.
  if (/SWMKEY/i.test(word)) throw invalidArgument("remove the swarm's unlock key from the file")
  if (word.startsWith('-')) {
    throw invalidArgument("the only supported option is --token; use the daemon's settings instead")
  }
  try {
    return formatHostPort(parseHostPort(word))
  } catch (error) {
    if (!isSwarmError(error)) throw error
    throw invalidArgument('expected a join token or HOST[:PORT]; start a comment with #')
  }
}
