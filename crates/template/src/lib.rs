//! Go templates with the functions of sprig and External Secrets.
