package devstack

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
)

// PostgresWithVectors is a value for PostgresConfig.Version. It selects conda-forge's newest
// Postgres with pgvector.
const PostgresWithVectors = "pgvector"

//go:embed llama_model.py
var modelScript string

// LlamaCommand installs llama.cpp and the model all-MiniLM-L6-v2, which has 384 dimensions. It
// returns the command that serves embeddings at an address.
func LlamaCommand(ctx context.Context, log io.Writer, address string) (*exec.Cmd, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, fmt.Errorf("reading the address for llama.cpp: %w", err)
	}

	cache, err := cacheDir()
	if err != nil {
		return nil, err
	}

	programs := filepath.Join(cache, "llama.cpp")
	modelDir := filepath.Join(cache, "all-MiniLM-L6-v2")
	err = installOnce(ctx, func() bool { return exists(programs) && exists(modelDir) }, func() error {
		logInstalling(log, "llama.cpp (conda-forge) and all-MiniLM-L6-v2 (Hugging Face) into %s", cache)
		if !exists(programs) {
			if err := installFromConda(ctx, programs, "llama.cpp=*=cpu*"); err != nil {
				return err
			}
		}
		return createDirAtomically(modelDir, func(work, staged string) error { return convertModelToGGUF(ctx, work, staged) })
	})

	return exec.CommandContext(ctx, filepath.Join(programs, "bin/llama-server"),
		"--embeddings", "--threads", "1", "--host", host, "--port", port, "--model", filepath.Join(modelDir, "model.gguf")), err
}

func convertModelToGGUF(ctx context.Context, work, staged string) error {
	python := filepath.Join(work, "venv/bin/python")
	for _, line := range [][]string{
		{"mkdir", "-p", staged},
		{"python3", "-m", "venv", "venv"},
		{python, "-m", "pip", "install", "--quiet", "gguf", "safetensors", "huggingface_hub"},
		{python, "-c", modelScript, filepath.Join(staged, "model.gguf")},
	} {
		if err := runProgram(ctx, work, line...); err != nil {
			return err
		}
	}
	return nil
}
