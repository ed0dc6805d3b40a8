"""Downloads all-MiniLM-L6-v2, and converts it for llama.cpp. The argument is the GGUF file."""
import json
import sys
from pathlib import Path

import gguf
from huggingface_hub import snapshot_download
from safetensors.numpy import load_file

files = ["config.json", "model.safetensors", "vocab.txt"]
model = Path(snapshot_download("sentence-transformers/all-MiniLM-L6-v2", allow_patterns=files))
config = json.loads((model / "config.json").read_text())
vocabulary = (model / "vocab.txt").read_text(encoding="utf-8").rstrip("\n").split("\n")


def token(word):
    """llama.cpp marks the start of a word, whereas BERT marks a continuation."""
    if word.startswith("[") and word.endswith("]"):
        return word
    return word[2:] if word.startswith("##") else "\u2581" + word


out = gguf.GGUFWriter(sys.argv[1], "bert")
out.add_context_length(config["max_position_embeddings"])
out.add_embedding_length(config["hidden_size"])
out.add_feed_forward_length(config["intermediate_size"])
out.add_block_count(config["num_hidden_layers"])
out.add_head_count(config["num_attention_heads"])
out.add_layer_norm_eps(config["layer_norm_eps"])
out.add_causal_attention(False)
out.add_pooling_type(gguf.PoolingType.MEAN)
out.add_tokenizer_model("bert")
out.add_token_list([token(word) for word in vocabulary])
out.add_token_type_count(config["type_vocab_size"])

names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.BERT, config["num_hidden_layers"])
for name, tensor in load_file(model / "model.safetensors").items():
    if not name.startswith("pooler.") and name != "embeddings.position_ids":
        out.add_tensor(names.get_name(name, try_suffixes=(".weight", ".bias")), tensor)
out.write_header_to_file()
out.write_kv_data_to_file()
out.write_tensors_to_file()
out.close()
