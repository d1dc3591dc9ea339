// The protobuf wire format, without a schema.
import type { Bytes } from './bytes';

export interface WireField {
  number: number;
  value: bigint | Bytes;
}

const MAX_FIELDS = 50_000;

/** The fields of a message, or undefined if the bytes are not a well-formed message. */
export function readFields(bytes: Bytes): WireField[] | undefined {
  let at = 0;
  const varint = () => {
    let value = 0n;
    for (let shift = 0n; shift < 70n && at < bytes.length; shift += 7n) {
      const byte = bytes.charCodeAt(at++);
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
    return undefined;
  };
  const take = (length: number) => (at + length <= bytes.length ? bytes.slice(at, (at += length)) : undefined);
  const byWireType = [varint, () => take(8), () => take(Number(varint())), undefined, undefined, () => take(4)];
  const fields: WireField[] = [];
  while (at < bytes.length) {
    const tag = Number(varint());
    const value = byWireType[tag % 8]?.();
    if (value === undefined || tag < 8 || fields.length === MAX_FIELDS) return undefined;
    fields.push({ number: Math.floor(tag / 8), value });
  }
  return fields;
}

export function bytesField(fields: WireField[] | undefined, number: number): Bytes {
  const value = fields?.find((field) => field.number === number)?.value;
  return typeof value === 'string' ? value : '';
}

export function integerField(fields: WireField[], number: number): bigint {
  const value = fields.find((field) => field.number === number)?.value;
  return typeof value === 'bigint' ? BigInt.asIntN(64, value) : 0n;
}
