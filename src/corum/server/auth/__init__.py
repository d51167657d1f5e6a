"""Who calls (`authenticator`, `logins`) and what they may do (`authorizer`)."""
