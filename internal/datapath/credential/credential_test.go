package credential

import "testing"

func TestIsSecret_KnowsTheColumnsOfFrameworks(t *testing.T) {
	for name, want := range map[string]bool{
		"password":                  true, // Django, Laravel
		"encrypted_password":        true, // Devise
		"reset_password_token":      true,
		"password_digest":           true, // Rails
		"otp_secret":                true,
		"two_factor_recovery_codes": true, // Laravel Fortify
		"user_pass":                 true, // WordPress
		"user_activation_key":       true,
		"pass":                      true, // Drupal
		"PasswordHash":              true, // ASP.NET
		"passwordhash":              true,
		"api_key":                   true,
		"private_key":               true,

		"name":                false,
		"boarding_pass":       false,
		"passport":            false,
		"public_key":          false,
		"content_hash":        false,
		"session_id":          false,
		"token_type":          false,
		"password_changed_by": false,
		"secretary":           false,
	} {
		if got := IsSecret(name); got != want {
			t.Errorf("%s: got %t, want %t", name, got, want)
		}
	}
}
