package tenant

import (
	"encoding/json"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// ID returns the ID of a tenant's document, such as ["tenant_7",42]. It is the message key that the
// row would have if the tenant were the first column of its key.
func ID(tenant, key string, form source.KeyForm) string {
	id := make([]byte, 0, len(tenant)+len(key)+8)
	id = source.AppendJSONString(append(id, '['), tenant)
	id = append(id, ',')

	switch form {
	case source.KeyComposite:
		return string(append(id, strings.TrimPrefix(key, "[")...))
	case source.KeyString:
		id = source.AppendJSONString(id, key)
	case source.KeyNumber:
		id = append(id, key...)
	}
	return string(append(id, ']'))
}

// Of returns the tenant of a document; "" if the ID is not one of a tenant's document.
func Of(id string) string {
	tenant, _ := cutTenant(id)
	return tenant
}

// keyOf is the inverse of ID. ok is false for any other spelling of the ID, which no message would
// ever update.
func keyOf(id string, form source.KeyForm) (key string, ok bool) {
	tenant, rest := cutTenant(id)

	switch form {
	case source.KeyComposite:
		key = "[" + rest
	case source.KeyString:
		key, _ = cutString(rest)
	case source.KeyNumber:
		key = strings.TrimSuffix(rest, "]")
	}
	return key, tenant != "" && ID(tenant, key, form) == id
}

func cutTenant(id string) (tenant, rest string) {
	rest, isArray := strings.CutPrefix(id, "[")
	tenant, rest = cutString(rest)

	rest, hasKey := strings.CutPrefix(rest, ",")
	if !isArray || !hasKey {
		return "", ""
	}
	return tenant, rest
}

// cutString cuts the JSON string at the start of text. Both results are "" if there is none.
func cutString(text string) (value, rest string) {
	if !strings.HasPrefix(text, `"`) {
		return "", ""
	}

	escaped := false
	for i := 1; i < len(text); i++ {
		switch {
		case text[i] == '\\':
			escaped = true
			i++
		case text[i] != '"':
		case !escaped:
			return text[1:i], text[i+1:]
		case json.Unmarshal([]byte(text[:i+1]), &value) != nil:
			return "", ""
		default:
			return value, text[i+1:]
		}
	}
	return "", ""
}
