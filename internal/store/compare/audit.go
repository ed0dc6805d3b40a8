package compare

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

// audit finds out whether a pass has removed the differences that a verification left. The end of
// the pass does not prove that: it may skip what other programs wrote, or withhold deletes.
type audit struct {
	verification int                   // the ID; 0 if there is none, or a difference remains
	mismatches   map[string]comparison // since the pass last saved its progress
}

// newAudit audits only a pass of which this process sees every document.
func newAudit(v *record.Verification, pass *record.Pass) audit {
	if v.Unrepaired() <= 0 || pass.ScanPosition != (record.ScanPosition{}) || pass.Only != nil || pass.OnlyMissing {
		return audit{}
	}
	return audit{v.ID, map[string]comparison{}}
}

// add records a mismatch, and whether the pass tries to repair it.
func (a *audit) add(id string, one comparison, repairs bool) {
	if !repairs || len(a.mismatches) >= maxSuspects { // the next pass tries again
		*a = audit{}
	} else if a.verification != 0 {
		a.mismatches[id] = one
	}
}

// checkRepairs ends the audit if a mismatched document still differs. If both its row and the
// document have changed meanwhile, it is merely busy.
func (a *audit) checkRepairs(ctx context.Context, s *scan) error {
	now, err := s.compareAgain(ctx, a.mismatches)
	if err != nil {
		return err
	}

	for id, one := range now {
		if one.want != one.got && (one.got == a.mismatches[id].got || one.want == a.mismatches[id].want) {
			a.verification = 0
		}
	}
	clear(a.mismatches)
	return nil
}
