/** Converts TypeScript types to the JSON Schemas of their serialised values. */
import assert from 'node:assert/strict'
import {
  SymbolFlags,
  TypeFlags,
  type Checker,
  type Symbol as Member,
  type Type,
} from 'typescript/sync'

export interface Schema {
  readonly $ref?: string
  readonly description?: string
  readonly type?: string
  readonly enum?: readonly unknown[]
  readonly anyOf?: readonly Schema[]
  readonly items?: Schema
  readonly properties?: Readonly<Record<string, Schema>>
  readonly required?: readonly string[]
  readonly additionalProperties?: Schema
}

export const REFERENCE_PREFIX = '#/components/schemas/'

const PRIMITIVES: readonly (readonly [flags: number, Schema])[] = [
  [TypeFlags.Unknown, {}],
  [TypeFlags.StringLike, { type: 'string' }],
  [TypeFlags.NumberLike, { type: 'number' }],
  [TypeFlags.BooleanLike, { type: 'boolean' }],
  [TypeFlags.Null, { type: 'null' }],
  [TypeFlags.NonPrimitive, { type: 'object' }],
]

/** Docker's own API reference describes these. */
const DOCKER_TYPES: ReadonlySet<string> = new Set(['ServiceSpec', 'NetworkSpec'])

export class SchemaBuilder {
  /** The schemas that references point to. */
  readonly named = new Map<string, Schema>()
  readonly #names = new Map<Type, string>()
  readonly #checker: Checker

  constructor(checker: Checker) {
    this.#checker = checker
  }

  /** Returns a reference for a named object type. @throws if JSON cannot represent the type */
  schemaOf(type: Type): Schema {
    if (type.isUnionType()) return this.#union(type.getTypes())
    if (type.isLiteralType()) return { type: typeof type.value, enum: [type.value] }
    // A branded type is an intersection with a primitive.
    const parts = type.isIntersectionType() ? type.getTypes() : [type]
    const primitive = PRIMITIVES.find(([flags]) => parts.some((part) => part.flags & flags))
    if (primitive !== undefined) return primitive[1]
    if (type.isTypeReference() && this.#checker.isArrayLikeType(type)) {
      return { type: 'array', items: this.#union(this.#checker.getTypeArguments(type)) }
    }
    if (DOCKER_TYPES.has(type.getSymbol()?.name ?? '')) return { type: 'object' }
    const name = this.#names.get(type) ?? this.#define(type)
    return name === undefined ? this.objectSchema(type) : { $ref: REFERENCE_PREFIX + name }
  }

  objectSchema(type: Type): Schema {
    const isObject = type.isObjectType() || type.isIntersectionType()
    assert(isObject, `the type ${this.#checker.typeToString(type)} is not JSON`)
    const properties: Record<string, Schema> = {}
    const required: string[] = []
    for (const member of this.#checker.getPropertiesOfType(type)) {
      assert(!(member.flags & SymbolFlags.Method), `the method ${member.name} is not JSON`)
      const value = this.typeOf(member)
      // JSON omits undefined values and symbol keys.
      if (isAbsent(value) || member.name.startsWith('__@')) continue
      properties[member.name] = { ...this.schemaOf(value), ...this.describe(member) }
      const mayBeAbsent = value.isUnionType() && value.getTypes().some(isAbsent)
      if (!mayBeAbsent && !(member.flags & SymbolFlags.Optional)) required.push(member.name)
    }
    const [index] = this.#checker.getIndexInfosOfType(type)
    return {
      type: 'object',
      ...(Object.keys(properties).length > 0 && { properties }),
      ...(required.length > 0 && { required }),
      ...(index && { additionalProperties: this.schemaOf(index.valueType) }),
    }
  }

  typeOf(member: Member): Type {
    return this.#checker.getTypeOfSymbol(member)
  }

  describe(member: Member): Pick<Schema, 'description'> {
    const description = member.getDocumentationComment(this.#checker).replaceAll(/\s+/g, ' ').trim()
    return description === '' ? {} : { description }
  }

  #union(types: readonly Type[]): Schema {
    const all = [...new Set(types)]
      .filter((type) => !isAbsent(type))
      .map((type) => this.schemaOf(type))
    const literals = Map.groupBy(
      all.filter((schema) => schema.enum),
      ({ type = '' }) => type,
    )
    const anyOf = [
      ...[...literals].map(([type, group]): Schema => {
        if (type === 'boolean' && group.length === 2) return { type }
        return { type, enum: group.flatMap((schema) => schema.enum) }
      }),
      ...all.filter((schema) => !schema.enum && schema.type !== 'null'),
      ...all.filter((schema) => schema.type === 'null'),
    ]
    return anyOf.length > 1 ? { anyOf } : (anyOf[0] ?? {})
  }

  /** Adds a type to {@link named}, unless it is anonymous or generic. */
  #define(type: Type): string | undefined {
    const symbol = type.isClassOrInterface() ? type.getSymbol() : type.getAliasSymbol()
    if (symbol === undefined || type.getAliasTypeArguments().length > 0) return undefined
    const name = symbol.name.replace(/Json$/, '')
    assert(![...this.#names.values()].includes(name), `two types are called ${name}; rename one`)
    // The name is recorded first, because the type may refer to itself.
    this.#names.set(type, name)
    this.named.set(name, { ...this.describe(symbol), ...this.objectSchema(type) })
    return name
  }
}

function isAbsent({ flags }: Type): boolean {
  return (flags & (TypeFlags.Undefined | TypeFlags.Never)) !== 0
}
