/**
 * Finds the addresses that may move between this machine and others, and so must not identify it.
 * The kernel does not mark them. They are read from files instead of the store, because a node also
 * chooses an address before it has a replica.
 */
import { existsSync, globSync, readFileSync, readdirSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { catching, ignoreErrno } from '../base/errors.ts'
import { sha256Hex } from '../base/identifiers.ts'
import { formatIp, parseIp } from '../base/ip-block.ts'

/** Has a directory named `OWNER-ADDRESS` for each keepalived that Skein has started. */
const FLOATING_DIRECTORY = '/run/skein/floating'

const KEEPALIVED_DIRECTORIES = ['/etc/keepalived', '/usr/local/etc/keepalived']

/** See keepalived.conf(5). */
const COMMENT = /[#!].*/g
const INCLUDE = /^\s*(?:@\S+\s+)?include[rmwba]?\s+"?([^\s"]+)/gm
const ADDRESS_BLOCK = /\bvirtual_ipaddress(?:_excluded)?\s*\{([^}]*)/g
const FIRST_WORD = /^\s*(?:@\S+\s+)?([^\s/]+)/gm

/** The name depends on the data directory, because a host may run several daemons. */
export function floatingDirectory(dataDirectory: string, address: string): string {
  return join(FLOATING_DIRECTORY, `${sha256Hex(resolve(dataDirectory)).slice(0, 12)}-${address}`)
}

/** Returns the addresses for which a daemon has started keepalived, and has not cleaned up yet. */
export function startedAddresses(dataDirectory: string): string[] {
  const prefix = basename(floatingDirectory(dataDirectory, ''))
  const own = namesIn(FLOATING_DIRECTORY).filter((name) => name.startsWith(prefix))
  return own.map((name) => name.slice(prefix.length))
}

/** Returns Skein's floating addresses, and those of a keepalived that the user has configured. */
export function readFloatingAddresses(): ReadonlySet<string> {
  const own = namesIn(FLOATING_DIRECTORY).map((name) => name.slice(name.indexOf('-') + 1))
  return new Set([...own, ...readConfiguredAddresses()])
}

/** Returns the addresses of the user's keepalived. */
export function readConfiguredAddresses(
  directories: readonly string[] = KEEPALIVED_DIRECTORIES,
): string[] {
  const found: string[] = []
  const paths = directories.flatMap((parent) => namesIn(parent).map((name) => join(parent, name)))
  const files = new Set(paths.filter((path) => path.endsWith('.conf')))
  for (const file of files) {
    const text =
      catching(() => readFileSync(file, 'utf8'), ignoreUnreadable)?.replaceAll(COMMENT, '') ?? ''
    for (const pattern of captures(text, INCLUDE)) {
      for (const included of globSync(resolve(dirname(file), pattern))) files.add(included)
    }
    found.push(...captures(text, ADDRESS_BLOCK).flatMap((block) => captures(block, FIRST_WORD)))
  }
  const addresses = found.flatMap((text) => parseIp(text) ?? [])
  return addresses.map(({ family, first }) => formatIp(family, first))
}

function captures(text: string, pattern: RegExp): string[] {
  return [...text.matchAll(pattern)].map(([, capture = '']) => capture)
}

function namesIn(directory: string): string[] {
  return existsSync(directory)
    ? (catching(() => readdirSync(directory), ignoreUnreadable) ?? [])
    : []
}

/** The files belong to another program, and a daemon without root may not be able to read them. */
const ignoreUnreadable = ignoreErrno('ENOENT', 'EACCES', 'EISDIR', 'ENOTDIR', 'ELOOP')
