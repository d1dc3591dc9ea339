// Regenerates ../assets/kubernetes.json, the field names of the stable Kubernetes APIs.
// Usage: node scripts/kubernetes-schema.js API_DIR APIMACHINERY_DIR  (the Go modules k8s.io/api and k8s.io/apimachinery)
import { readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import protobuf from 'protobufjs';

const shorten = (name) => name.replace(/^\.?k8s\.io\.(api|apimachinery\.pkg(\.apis)?)\./, '');
const schema = {};

for (const directory of process.argv.slice(2)) {
  for (const file of readdirSync(directory, { recursive: true }).sort()) {
    if (!file.endsWith('generated.proto') || /alpha|beta|testapigroup/.test(file)) continue;
    const parsed = protobuf.parse(readFileSync(join(directory, file), 'utf8'), { keepCase: true });
    const qualify = (type) => shorten(/^[A-Z]/.test(type) ? `${parsed.package}.${type}` : type);
    for (const message of parsed.root.lookup(parsed.package)?.nestedArray ?? []) {
      if (/(List|Options|Review)$/.test(message.name) && message.fields.items) continue;
      const describe = (field) => [field.name, qualify(field.type), ...(field.map ? ['map'] : field.repeated ? ['list'] : [])];
      schema[qualify(message.name)] = Object.fromEntries(message.fieldsArray.map((field) => [field.id, describe(field)]));
    }
  }
}

const lines = Object.entries(schema).map(([name, fields]) => `${JSON.stringify(name)}:${JSON.stringify(fields)}`);
writeFileSync(join(import.meta.dirname, '../../assets/kubernetes.json'), `{\n${lines.join(',\n')}\n}\n`);
