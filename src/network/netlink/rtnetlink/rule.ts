/** Requests and replies for policy routing rules. This module is pure. */
import { AF_INET, AF_INET6, addressBytes, addressText, parsePrefix } from './address.ts'
import { Attributes } from '../attributes.ts'
import { hostOrder } from '../byte-order.ts'
import type { MessageWriter, NetlinkRequest } from '../message-writer.ts'
import { NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, headerView } from '../message.ts'
import type { NetlinkMessage } from '../message.ts'
import { FRA, FR_ACT_TO_TABLE, RTM } from './route-layout.ts'

const HEADER_BYTES = 12
const FIB_RULE_INVERT = 0x2
/** `suppress_prefixlength` is -1 if it is not set. */
const NOT_SUPPRESSED = 0xffff_ffff
/** Tunnel IDs, device groups, VRFs, users, protocols, ports, DSCP and flow labels. */
const OTHER_SELECTORS = [12, 13, 19, 20, 22, 23, 24, 25, 26]

/** A routing rule. Packets that match all its fields are looked up in `table`. */
export interface Rule {
  readonly family: 'ipv4' | 'ipv6'
  readonly table: number
  /** Rules with lower priority numbers are evaluated first. */
  readonly priority: number
  readonly inDevice?: string
  readonly outDevice?: string
  readonly mark?: number
  /** Defaults to all bits. */
  readonly mask?: number
  readonly source?: string
  readonly destination?: string
  /** Identifies the rule's owner; 0 if unspecified. Stored by kernels since 4.17. */
  readonly protocol?: number
  /** Routes whose prefix is at most this long are ignored. */
  readonly suppressPrefixLength?: number
  /** Set on a decoded rule that is inverted, or has a selector that this type lacks. */
  readonly hasOtherSelectors?: boolean
}

/** Adds a rule. Fails with EEXIST if an identical one exists. */
export function newRule(rule: Rule): NetlinkRequest {
  return ruleRequest(rule, 'add', RTM.newRule, NLM_F_CREATE | NLM_F_EXCL)
}

/** Removes a rule that matches all given fields. Fails with ENOENT if there is none. */
export function deleteRule(rule: Rule): NetlinkRequest {
  return ruleRequest(rule, 'delete', RTM.deleteRule, 0)
}

/** A `dump` request for the rules of a family. */
export function dumpRules(family: Rule['family']): NetlinkRequest {
  return {
    operation: `list ${family} rules`,
    type: RTM.getRule,
    flags: NLM_F_DUMP,
    body: (writer) => ruleHeader(writer, { family, destinationBits: 0, sourceBits: 0, action: 0 }),
  }
}

/** Returns undefined for rules that do not select a table. @throws NetlinkError EBADMSG */
export function decodeRule(message: NetlinkMessage): Rule | undefined {
  const header = headerView(message, HEADER_BYTES)
  const attributes = new Attributes(header, HEADER_BYTES)
  const family = header.getUint8(0)
  if (header.getUint8(7) !== FR_ACT_TO_TABLE) return undefined
  if (family !== AF_INET && family !== AF_INET6) return undefined
  const prefix = (type: number, bits: number): string | undefined => {
    const bytes = attributes.bytes(type)
    return bytes === undefined ? undefined : `${addressText(family, bytes)}/${bits}`
  }
  const suppressed = attributes.u32(FRA.suppressPrefixLength)
  const hasOtherSelectors =
    header.getUint8(3) !== 0 ||
    (hostOrder.u32(header, 8) & FIB_RULE_INVERT) !== 0 ||
    OTHER_SELECTORS.some((type) => attributes.has(type))
  const fields = {
    inDevice: attributes.text(FRA.inDevice),
    outDevice: attributes.text(FRA.outDevice),
    mark: attributes.u32(FRA.mark),
    mask: attributes.u32(FRA.mask),
    destination: prefix(FRA.destination, header.getUint8(1)),
    source: prefix(FRA.source, header.getUint8(2)),
    protocol: attributes.u8(FRA.protocol),
    suppressPrefixLength: suppressed === NOT_SUPPRESSED ? undefined : suppressed,
    hasOtherSelectors: hasOtherSelectors || undefined,
  }
  const present = Object.entries(fields).filter(([, value]) => value !== undefined)
  return {
    family: family === AF_INET ? 'ipv4' : 'ipv6',
    table: attributes.u32(FRA.table) ?? header.getUint8(4),
    priority: attributes.u32(FRA.priority) ?? 0,
    ...Object.fromEntries(present),
  }
}

function ruleRequest(rule: Rule, verb: string, type: number, flags: number): NetlinkRequest {
  const source = rule.source === undefined ? undefined : parsePrefix(rule.source)
  const destination = rule.destination === undefined ? undefined : parsePrefix(rule.destination)
  return {
    operation: `${verb} rule ${rule.priority} for table ${rule.table}`,
    type,
    flags,
    body: (writer) => {
      ruleHeader(writer, {
        family: rule.family,
        destinationBits: destination?.bits ?? 0,
        sourceBits: source?.bits ?? 0,
        action: FR_ACT_TO_TABLE,
      })
      if (destination !== undefined) {
        writer.bytesOf(FRA.destination, addressBytes(destination.address))
      }
      if (source !== undefined) writer.bytesOf(FRA.source, addressBytes(source.address))
      writeSelectors(writer, rule)
    },
  }
}

function writeSelectors(writer: MessageWriter, rule: Rule): void {
  writer.u32(FRA.priority, rule.priority)
  writer.u32(FRA.table, rule.table)
  if (rule.inDevice !== undefined) writer.text(FRA.inDevice, rule.inDevice)
  if (rule.outDevice !== undefined) writer.text(FRA.outDevice, rule.outDevice)
  if (rule.mark !== undefined) writer.u32(FRA.mark, rule.mark)
  if (rule.mask !== undefined) writer.u32(FRA.mask, rule.mask)
  if (rule.protocol !== undefined) writer.u8(FRA.protocol, rule.protocol)
  if (rule.suppressPrefixLength !== undefined)
    writer.u32(FRA.suppressPrefixLength, rule.suppressPrefixLength)
}

interface RuleHeader {
  readonly family: Rule['family']
  readonly destinationBits: number
  readonly sourceBits: number
  readonly action: number
}

/** Writes `struct fib_rule_hdr`. */
function ruleHeader(writer: MessageWriter, header: RuleHeader): void {
  writer.rawU8(header.family === 'ipv4' ? AF_INET : AF_INET6)
  writer.rawU8(header.destinationBits)
  writer.rawU8(header.sourceBits)
  writer.rawU8(0)
  writer.rawU8(0)
  writer.rawU16(0)
  writer.rawU8(header.action)
  writer.rawU32(0)
}
